"""The guide stays short, and needs few words beyond Docker's."""

import re

from tests.guide import GUIDE
from tests.house.tree import ROOT

PAGES = {page.name: page.read_text() for page in GUIDE.glob("*.md")}
TEXT = "\n".join(PAGES.values())
#: Terms of the reference that are everyday words too.
EVERYDAY = {"deployment", "history", "interrupted", "live", "loss", "ready", "run", "version"}


def list_terms(heading: str) -> list[str]:
    glossary = (ROOT / "docs/reference/words.md").read_text()
    section = glossary.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = re.findall(r"(?m)^\| (.+?) \|", section)[1:]
    return [term for cell in cells for term in cell.split(", ")]


def test_it_has_at_most_ten_pages_and_12000_words() -> None:
    assert 0 < len(PAGES) <= 10
    assert len(TEXT.split()) <= 12_000


def test_it_has_at_most_15_terms_and_none_of_the_reference() -> None:
    assert len(list_terms("In the guide")) <= 15
    prose = re.sub(r"(?ms)^```.*?^```|^    [^\n]*|`[^`]*`|\]\([^)]*\)", "", TEXT).lower()
    others = {"slot", *list_terms("In the reference")} - EVERYDAY
    assert {term for term in others if re.search(rf"\b{term}s?\b", prose)} == set()


def test_the_readme_links_each_page() -> None:
    readme = (ROOT / "README.md").read_text()
    assert [name for name in PAGES if f"](docs/guide/{name})" not in readme] == []


def test_the_index_links_each_other_page() -> None:
    index = (ROOT / "docs/README.md").read_text()
    paths = (page.relative_to(ROOT / "docs") for page in (ROOT / "docs").glob("*/*.md"))
    assert [path for path in paths if path.parts[0] != "guide" and f"]({path})" not in index] == []
