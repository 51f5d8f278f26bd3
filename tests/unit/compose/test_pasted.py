"""Files that went through a web page, a chat or an editor."""

import contextlib

import pytest
from hypothesis import given, strategies

from swarmd.compose import ComposeError, load
from swarmd.compose.reading.pasted import mended
from swarmd.compose.render import render
from tests.unit.compose.files import loaded, refusal

NBSP = "\u00a0"
WIDTHLESS = "\u200b"
TEXT = """\
# A comment
services:
  web:
    image: busybox
    environment:
      - A=1
    command:
      - sh
      - -c
      - |
        if true; then
          echo "a: b"
        fi
    deploy:
      replicas: 2
"""


def _indented_with(blanks: str, text: str = TEXT) -> str:
    lines = text.split("\n")
    return "\n".join(
        blanks * ((len(line) - len(line.lstrip())) // 2) + line.lstrip() for line in lines
    )


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (_indented_with(2 * NBSP), "this line has a no-break space"),
        (_indented_with(f"{NBSP} "), "this line has a no-break space"),
        (_indented_with("\u2003\u2003"), "this line has a no-break space"),
        (TEXT.replace("image: ", f"image:{NBSP}"), "this line has a no-break space"),
        (TEXT.replace("- A", f"-{NBSP}A"), "this line has a no-break space"),
        (TEXT.replace("busybox", f"busybox{NBSP}"), "this line has a no-break space"),
        (TEXT.replace("services:", f"{WIDTHLESS}services:"), "this line has a no-break space"),
        (f"```yaml\n{TEXT}```\n", "this line is a Markdown code fence"),
    ],
)
def test_what_gives_a_file_its_structure_is_read_as_it_was_meant(text: str, note: str) -> None:
    found = load([("f.yml", text)], {})
    assert render(found) == render(load([("f.yml", TEXT)], {}))
    assert found.notes[0].text.startswith(note)


def test_tabs_are_taken_for_indentation_and_kept_in_a_block() -> None:
    found = load([("f.yml", _indented_with("\t"))], {})
    web = found.model["services"]["web"]
    assert web.get("command") == ["sh", "-c", 'if true; then\n\techo "a: b"\nfi\n']
    assert web.get("deploy") == {"replicas": 2}
    assert [(note.line, note.text[:31]) for note in found.notes] == [
        (3, "this line is indented with tabs")
    ]


def test_a_note_names_the_first_line_once() -> None:
    (note,) = map(str, load([("f.yml", _indented_with(2 * NBSP))], {}).notes)
    assert note.startswith("f.yml:3: ")
    assert "no-break space" in note
    assert "read as a space" in note


def test_values_and_blocks_keep_their_characters() -> None:
    text = f"""\
services:
  web:
    image: busybox
    labels:
      price: "5{NBSP}€"
      said: he said \u201cno\u201d{NBSP}!
      makefile: |
        all:
        \techo{NBSP}hi
        {NBSP}x
"""
    assert mended(text).text == text
    assert loaded(text).notes == ()


def test_a_tab_among_lines_with_spaces_is_refused_with_the_cause() -> None:
    error = refusal(TEXT.replace("    image", "\timage"))
    assert error.line == 4
    assert "indented with a tab" in error.problem
    assert "use spaces" in error.problem


def test_typographic_quotes_are_text_and_said_to_be() -> None:
    found = loaded("services:\n  web:\n    image: busybox\n    hostname: \u201ca\u201d\n")
    assert found.model["services"]["web"].get("hostname") == "\u201ca\u201d"
    assert [note.line for note in found.notes] == [4]
    error = refusal("services:\n  web:\n    image: \u201cbusybox\u201d\n")
    assert error.line == 3
    assert "typographic quotes" in error.problem
    assert 'write "' in error.problem


ODD = f"ab:-|#>\"' \t\n`{NBSP}{WIDTHLESS}\u201c\u201d"


@given(strategies.text(alphabet=ODD, max_size=60))
def test_lines_keep_their_numbers(text: str) -> None:
    assert mended(text).text.count("\n") == text.count("\n")


@given(strategies.text(alphabet=ODD, max_size=60))
def test_any_text_is_read_or_refused(text: str) -> None:
    with contextlib.suppress(ComposeError):
        loaded(f"x-a:\n{text}")
