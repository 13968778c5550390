"""Configure the site that `make site` builds from the top of the repository, so that links work there as they do in a checkout."""

import re
import shutil
from importlib.metadata import version as installed_version

project = "redpaxos"
release = installed_version(project)
root_doc = "README"
include_patterns = ["*.md", "docs/*.md"]
exclude_patterns = [".*", "build", "mutants", "proof"]
extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_heading_anchors = 3

default_role = "code"  # Docstrings write `name` in single backquotes.
autodoc_default_options = {"members": True, "show-inheritance": False}
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
autodoc_typehints_format = "short"
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 100

html_theme = "furo"
html_title = f"{project} {release}"
html_show_copyright = False
html_copy_source = False


def add_contents(app, name, source):
    """Make the site's contents from the README's table of pages: a part for each row."""
    if name == root_doc:
        for caption, cell in re.findall(r"^\| \*\*(.+)\*\* \| (.+) \|$", source[0], re.MULTILINE):
            pages = "\n".join(re.findall(r"\]\((\S+)\.md\)", cell))
            source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```\n"


def add_front_page(app, error):
    """Copy the README to where web servers look first."""
    if error is None and app.builder.format == "html":
        shutil.copy(app.outdir / f"{root_doc}.html", app.outdir / "index.html")


def setup(app):
    """Register the two steps above."""
    app.connect("source-read", add_contents)
    app.connect("build-finished", add_front_page)
