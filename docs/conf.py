"""Configure the site that `make site` builds from the top of the repository, so that links work there as they do in a
checkout.
"""

import posixpath
import re
import shutil
import sys
from importlib import import_module
from pathlib import Path

import redpaxos

INTERNAL_MEMBERS = (
    "CHECK_NAME_AND_SECRET",
    "seconds",
    "session",
)
"""The reference leaves these out, because they are public only for other modules of redpaxos."""
REFERENCES = {
    "Python API": "reference/api",
    "Command line": "reference/command-line",
    "Prometheus metrics": "reference/metrics",
    "Status fields": "reference/status",
}
"""The generated page for each row of the table in reference.md."""

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

project = "redpaxos"
release = redpaxos.__version__
root_doc = "README"
include_patterns = [
    "*.md",
    "docs/*.md",
    "docs/internals/*.md",
    "docs/reference/*.rst",
    "tests/*.md",
    "examples/orders/*.md",
]
exclude_patterns = [".*", "build", "mutants", "proof", "DESCRIPTION.md"]
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.viewcode", "docs.drawing.source_pages"]
smartquotes = False  # They would turn the two hyphens of an option into a dash.
myst_heading_anchors = 3

default_role = "code"  # Docstrings write `name` in single backquotes.
autodoc_default_options = {"members": True, "inherited-members": True, "exclude-members": ", ".join(INTERNAL_MEMBERS)}
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
suppress_warnings = [
    "ref.python"
]  # An annotation `Client` fits the class for threads, which is meant, and that for asyncio.
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 80
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"{project} {release}"
html_show_copyright = False
html_copy_source = False
html_static_path = ["site.css", "site.js"]
html_js_files = ["site.js"]
html_css_files = ["site.css"]


def add_contents(app, name, source):
    """Make the site's contents from docs/index.md: a part for each of its sections."""
    if name != root_doc:
        return
    index = app.srcdir / "docs" / "index.md"
    app.env.note_dependency(str(index))
    source[0] += "\n```{toctree}\n:hidden:\n\ndocs/index\n```\n"
    for section in index.read_text(encoding="utf-8").split("\n## ")[1:]:
        caption = section.partition("\n")[0]
        linked = [posixpath.normpath(f"docs/{page}") for page in re.findall(r"\]\((\S+)\.md\)", section)]
        pages = "\n".join(page for page in linked if page != root_doc)
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```\n"


def write_references(app):
    """Generate docs/reference/. Unchanged files are not rewritten, so that Sphinx can skip them."""
    folder = app.srcdir / "docs" / "reference"
    folder.mkdir(exist_ok=True)
    files = {folder / f"{name}.rst": text for name, text in import_module("docs.drawing.reference").pages().items()}
    for stale in set(folder.glob("*.rst")) - set(files):
        stale.unlink()
    for file, text in files.items():
        if not file.exists() or file.read_text(encoding="utf-8") != text:
            file.write_text(text, encoding="utf-8")


def link_references(app, name, source):
    """Link reference.md to the generated pages. In the repository, those links would be dead."""
    if name != "docs/reference":
        return
    for title, page in REFERENCES.items():
        source[0] = source[0].replace(f"| {title} |", f"| [{title}]({page}.rst) |")
    source[0] += "\n```{toctree}\n:hidden:\n\n" + "\n".join(REFERENCES.values()) + "\n```\n"


def mark_wildcards(app, name, template, context, doctree):
    """Show the tests' wildcard as a label, so that it does not look like something that a program prints."""
    label = '<span class="omitted" title="This output varies or is left out"></span>'
    if "body" in context:
        output = r'(?s)<div class="highlight-(?:console|text) .*?</pre>'
        context["body"] = re.sub(output, lambda block: block[0].replace("…", label), context["body"])


def drop_dead_links(app, name, template, context, doctree):
    """Remove the links from a source listing to members that the reference shows under another class."""
    if name.startswith("_modules/"):
        documented = app.env.domains["py"].objects
        link = r'<a class="viewcode-back" href="[^"#]*#([^"]*)">[^<]*</a>'
        context["body"] = re.sub(link, lambda found: found[0] if found[1] in documented else "", context["body"])


def drop_maps(app, kind, name, member, options, lines):  # noqa: PLR0917 - those of Sphinx.
    """Leave out the map of a package's files, which is for contributors."""
    if kind == "module":
        parts = "\n".join(lines).split("\n\n")
        lines[:] = "\n\n".join(
            part for part in parts if not re.search(r"^ *\w+/? {2,}[^\s#]", part, re.MULTILINE)
        ).split("\n")


def skip_foreign(app, kind, name, member, skip, options):  # noqa: PLR0917 - those of Sphinx.
    """Leave out what a class inherits from Celery, redis-py or Python."""
    origin = getattr(member, "fget", None) or getattr(member, "__objclass__", member)
    return True if kind != "module" and not str(getattr(origin, "__module__", "")).startswith("redpaxos") else None


def add_front_page(app, error):
    """Copy the README to where web servers look first."""
    if error is None and app.builder.format == "html":
        shutil.copy(app.outdir / f"{root_doc}.html", app.outdir / "index.html")


def setup(app):
    """Register the steps above."""
    app.connect("source-read", add_contents)
    app.connect("source-read", link_references)
    app.connect("builder-inited", write_references)
    app.connect("html-page-context", mark_wildcards)
    app.connect("html-page-context", drop_dead_links)
    app.connect("autodoc-process-docstring", drop_maps)
    app.connect("autodoc-skip-member", skip_foreign)
    app.connect("build-finished", add_front_page)
