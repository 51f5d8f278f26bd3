"""Links between the pages lead somewhere."""

import re
from pathlib import Path

from tests.house.tree import ROOT, files

#: The paths that messages of 0.3 and 0.4 print, with the section that each names.
RELEASED_PATHS = {
    "docs/backups.md": "backups",
    "docs/install.md": "pip-and-uv",
    "docs/networking.md": "encrypted-networks",
    "docs/settings.md": "services",
    "docs/upgrading.md": "going-back",
}


def pages() -> list[Path]:
    folders = (".github", "docs", "benchmarks", "compose-examples", "tests")
    nested = (page for name in folders for page in (ROOT / name).rglob("*.md"))
    return [page for page in (*ROOT.glob("*.md"), *nested) if not page.is_symlink()]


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


def test_the_paths_that_released_messages_print_lead_to_their_sections() -> None:
    for path, section in RELEASED_PATHS.items():
        assert section in anchors(ROOT / path), path


def test_the_source_names_pages_by_their_current_paths() -> None:
    named = {path for file in files() for path in re.findall(r"docs/[\w/-]+\.md", file.read_text())}
    assert named - {str(page.relative_to(ROOT)) for page in pages()} == set()
