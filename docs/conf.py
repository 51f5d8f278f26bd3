"""Sphinx's settings for `make docs`.

The pages are plain Markdown, written to be read in the repository. So the site's root is the
repository's, and a linked file that is not a page becomes a download.
"""

import re
from pathlib import Path

from docutils import nodes
from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx

from swarmd import __version__

project = "swarmd"
release = __version__
extensions = ["myst_parser"]

root_doc = "README"
include_patterns = [
    "*.md",
    *(f"{name}/**.md" for name in (".github", "benchmarks", "compose-examples", "docs", "tests")),
]
# Sphinx would otherwise walk through the environments and the test tools.
exclude_patterns = [".[!g]*", ".git", "dist"]
# These links only keep the paths that released messages print.
exclude_patterns += [f"docs/{p.name}" for p in Path(__file__).parent.glob("*.md") if p.is_symlink()]
# A page may be linked from other pages only.
suppress_warnings = ["toc.not_included"]
myst_heading_anchors = 6
# Or `--flag` outside of code would get a dash.
smartquotes = False

html_theme = "furo"
html_title = f"{project} {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False

_PAGE_LINK = r"\]\(([\w./-]+\.md)\)"


def _add_sidebar(_app: Sphinx, page: str, source: list[str]) -> None:
    """Build the sidebar from the README's section "The manual", and from the index that it links."""
    if page == "docs/README":
        pages = "\n".join(re.findall(_PAGE_LINK, source[0]))
        source[0] += f"\n```{{toctree}}\n:hidden:\n\n{pages}\n```\n"
    if page != root_doc:
        return
    manual = source[0].partition("\n## The manual\n")[2].partition("\n## ")[0]
    groups = re.findall(r"\*\*(.+?)\*\*(.*?)(?=\*\*|\Z)", manual, re.DOTALL)
    if not groups:
        raise ValueError('README.md needs the section "The manual", with links under bold titles')
    for title, text in groups:
        pages = "\n".join(dict.fromkeys(re.findall(_PAGE_LINK, text)))
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {title}\n\n{pages}\n```\n"


def _unlink_folders(app: Sphinx, document: nodes.document) -> None:
    """Keep only the text of a link to a folder, for which the site has no page."""
    folder = Path(app.env.doc2path(app.env.docname)).parent
    for link in list(document.findall(pending_xref)):
        if link["refdomain"] != "doc" and (folder / link["reftarget"]).is_dir():
            link.replace_self(link.children)


def setup(app: Sphinx) -> None:
    """Register the hooks."""
    app.connect("source-read", _add_sidebar)
    app.connect("doctree-read", _unlink_folders)
