"""Links between the pages lead somewhere."""

import re
from pathlib import Path

from tests.house.tree import ROOT


def pages() -> list[Path]:
    folders = (".github", "docs", "benchmarks", "compose-examples", "tests")
    return [*ROOT.glob("*.md"), *(page for name in folders for page in (ROOT / name).rglob("*.md"))]


def anchors(page: Path) -> set[str]:
    """As GitHub makes them of headings."""
    headings = re.findall(r"(?m)^#+ (.+)$", page.read_text())
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_to_a_page_finds_the_page_and_its_heading() -> None:
    broken = []
    for page in pages():
        for name, anchor in re.findall(r"\]\(([\w./-]+\.md|(?=#))#?([^)]*)\)", page.read_text()):
            target = page.parent / name if name else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{page.relative_to(ROOT)}: {name}#{anchor}")
    assert broken == []
