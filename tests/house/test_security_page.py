"""Every sentence of docs/reference/security.md has a test or a reason in security-evidence.md, beside this file."""

import re
from collections.abc import Iterator

from tests.house.tree import ROOT

PAGE = ROOT / "docs/reference/security.md"
EVIDENCE = ROOT / "tests" / "house" / "security-evidence.md"
TEST = re.compile(r"`([\w/]+\.py)::(\w+)`")


def sentences(page: str) -> Iterator[str]:
    """Of paragraphs, lists and tables, without the introduction and any kind of heading."""
    text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", page[page.index("\n## ") :])
    text = re.sub(r"(?m)^#.*|^\|.*\n\|-.*", "", text)
    for block in re.split(r"\n+- |\n\n|(?m:^\|[^|]*)|\|", text):
        yield from filter(None, re.split(r"(?<=\.) ", " ".join(block.split())))


def entries() -> Iterator[tuple[list[str], list[str]]]:
    """The quotations of each entry, and its tests and reasons."""
    for entry in EVIDENCE.read_text().split("\n- ")[1:]:
        head, *items = entry.split("\n\n")[0].strip().split("\n  - ")
        yield re.findall(r'"([^"]+)"', " ".join(head.split())), items


def test_sentences_are_found_in_paragraphs_lists_and_tables() -> None:
    page = (
        "Intro.\n## A\n\nOne. [Two\nlines](a.md).\n\n- x\n- y\n\n| h | i |\n|-|-|\n| k | v. W |\n"
    )
    assert list(sentences(page)) == ["One.", "Two lines.", "x", "y", "v.", "W"]


def test_every_sentence_is_quoted() -> None:
    quoted = [one for quotations, _ in entries() for one in quotations]
    missing = [one for one in sentences(PAGE.read_text()) if not any(q in one for q in quoted)]
    assert not missing, f"give a test or a reason in {EVIDENCE.name} for {missing}"


def test_each_quotation_matches_one_sentence() -> None:
    found = set(sentences(PAGE.read_text()))
    counts = {q: sum(q in one for one in found) for quotations, _ in entries() for q in quotations}
    assert {q: count for q, count in counts.items() if count != 1} == {}


def test_each_entry_has_existing_tests_or_a_reason() -> None:
    for quotations, items in entries():
        assert quotations, items
        assert items, quotations
        for item in items:
            if named := TEST.fullmatch(item):
                source = (ROOT / "tests" / named[1]).read_text()
                is_defined = re.search(rf"(?m)^(async )?def {named[2]}\(", source) is not None
                assert is_defined, f"{EVIDENCE.name} names {item}, which does not exist"
            else:
                assert item.startswith("Reason: "), item
