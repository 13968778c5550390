"""Configure the site that `make site` builds from the top of the repository, so that links work there as they do in a
checkout.
"""

import posixpath
import re
import shutil

import redpaxos

INTERNAL_MEMBERS = (
    "CHECK_NAME_AND_SECRET",
    "carry_out",
    "give_back",
    "hand_in",
    "is_closed",
    "keep_alive",
    "seconds",
    "session",
    "why_silent",
)
"""The reference leaves these out, because they are public only for other modules of redpaxos."""
REFERENCE_SECTION = re.compile(r"<!-- site\n(?P<directives>.*?)-->\n.*?(?=\n## |\Z)", re.DOTALL)
"""The directives of a section in api.md, and the tables that drawing/reference.py has written from them."""

project = "redpaxos"
release = redpaxos.__version__
root_doc = "README"
include_patterns = ["*.md", "docs/*.md", "docs/internals/*.md", "tests/*.md"]
exclude_patterns = [".*", "build", "mutants", "proof", "DESCRIPTION.md"]
extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_heading_anchors = 3

default_role = "code"  # Docstrings write `name` in single backquotes.
autodoc_default_options = {"members": True, "inherited-members": True, "exclude-members": ", ".join(INTERNAL_MEMBERS)}
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
suppress_warnings = [
    "ref.python"
]  # An annotation `Client` fits the class for threads, which is meant, and that for asyncio.
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 120

html_theme = "furo"
html_title = f"{project} {release}"
html_show_copyright = False
html_copy_source = False
html_static_path = ["site.css"]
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
        pages = "\n".join(posixpath.normpath(f"docs/{page}") for page in re.findall(r"\]\((\S+)\.md\)", section))
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```\n"


def use_directives(app, name, source):
    """Show whole docstrings in the API reference, in place of its tables of first sentences."""
    if name == "docs/api":
        source[0] = REFERENCE_SECTION.sub(r"```{eval-rst}\n\g<directives>```\n", source[0])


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
    app.connect("source-read", use_directives)
    app.connect("autodoc-process-docstring", drop_maps)
    app.connect("autodoc-skip-member", skip_foreign)
    app.connect("build-finished", add_front_page)
