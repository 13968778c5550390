"""A Sphinx extension that shows the repository files that pages link to. By default, such links are downloads."""

import html

from docutils import nodes
from pygments.lexers import find_lexer_class_for_filename
from sphinx.addnodes import download_reference


def link_to_pages(app, doctree, name):
    """Replace each download with a link to the file's page."""
    for download in list(doctree.findall(download_reference)):
        path, _ = app.env.relfn2path(download["reftarget"], name)
        address = app.builder.get_relative_uri(name, f"source/{path}")
        download.replace_self(nodes.reference("", "", *download.children, refuri=address, internal=True))


def collect_pages(app):
    """Yield a page for each linked file, with a link to the raw file."""
    for path, (_, copy) in app.env.dlfiles.items():
        file = app.srcdir / path
        name = f"source/{file.relative_to(app.srcdir).as_posix()}"
        title = html.escape(name.removeprefix("source/"))
        raw = "../" * name.count("/") + f"_downloads/{copy}"
        lexer = find_lexer_class_for_filename(file.name)
        text = file.read_text(encoding="utf-8", errors="replace")
        code = app.builder.highlighter.highlight_block(text, lexer.aliases[0] if lexer else "none", force=True)
        body = f'<h1>{title}</h1><p><a href="{html.escape(raw)}">Raw file</a></p><div class="source">{code}</div>'
        yield name, {"title": title, "body": body}, "page.html"


def setup(app):
    """Register the steps above."""
    app.connect("doctree-resolved", link_to_pages)
    app.connect("html-collect-pages", collect_pages)
