"""Open the status page in the Chromium on the PATH, as a desktop and a phone would.

A test that uses this needs `@pytest.mark.needs("chromium")`. Only the extra `dev` has Playwright.
"""

import shutil
from contextlib import contextmanager

from tests.helpers.cluster import eventually

WIDTHS = (1280, 390)
# Returns each text that reaches beyond the screen or beyond a box around it.
_CLIPPED = """() => {
  const clipped = [];
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const node = walker.currentNode;
    if (!node.data.trim() || !node.parentElement.checkVisibility()) continue;
    const range = document.createRange();
    range.selectNode(node);
    const text = range.getBoundingClientRect();
    const box = node.parentElement.closest("article, section, .tiles > div, body").getBoundingClientRect();
    if (text.left < box.left - 1 || text.right > Math.min(box.right, innerWidth) + 1) clipped.push(node.data);
  }
  return document.documentElement.scrollWidth > innerWidth ? ["the page", ...clipped] : clipped;
}"""


@contextmanager
def chromium():
    """Yield a browser. Playwright runs an event loop on this thread meanwhile, so it must not outlast a test file."""
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=shutil.which("chromium")) as found:
        yield found


class Tab:
    """The status page at one width."""

    def __init__(self, page):
        self.page = page
        self.errors = []
        page.on("pageerror", lambda error: self.errors.append(str(error)))

    def texts(self, selector):
        """Return the rendered text of each visible element that matches."""
        return self.page.locator(selector).filter(visible=True).all_inner_texts()

    def text(self, selector):
        return "\n".join(self.texts(selector))

    def figures(self, selector):
        """Return the figures of a card, by label."""
        return dict(zip(self.texts(f"{selector} dt"), self.texts(f"{selector} dd"), strict=True))

    def tone(self, selector):
        return self.page.locator(selector).get_attribute("class")

    def clipped(self):
        return self.page.evaluate(_CLIPPED)

    def await_text(self, selector, text):
        def shows():
            shown = self.text(selector)
            assert text in shown, f"{selector} lacks {text!r}: {shown!r}; the headline is {self.text('#verdict')!r}"

        eventually(shows)


@contextmanager
def tabs_of(browser, address):
    """Yield a tab for each width. No script may fail, and in the end no text may be out of sight."""
    with browser.new_context() as context:
        tabs = [Tab(context.new_page()) for _ in WIDTHS]
        for tab, width in zip(tabs, WIDTHS, strict=True):
            tab.page.set_viewport_size({"width": width, "height": 844})
            tab.page.goto(f"http://{address}/")
        for tab in tabs:
            tab.await_text("#source", "served by")
        yield tabs
        assert [(tab.errors, tab.clipped()) for tab in tabs] == [([], [])] * len(tabs)
