"""Texts that are no YAML: the line of the mistake, and what to do."""

import re

import pytest

from tests.unit.compose.files import refusal

DEEPER = "indented further"
NO_COLON = "lacks a colon"
STEP = "indentation matches no line.*closing quote"


@pytest.mark.parametrize(
    ("body", "line", "advice"),
    [
        ('image: "x\n    command: a', 3, "quote .*not closed"),
        ("image: x\n    command: echo a: b", 4, "`: ` .*needs quotes"),
        ("image: x\n      ports: []", 4, DEEPER),
        ("image:x\n    command: a", 4, NO_COLON),
        ("image: x\n   ports: []", 4, STEP),
        ('image: "x" y', 3, STEP),
        ("image: @x", 3, "@ needs quotes"),
        ("labels:\n      - `x`", 4, "` needs quotes"),
        ("command: *", 3, r"\* needs quotes"),
        ("environment: {A: *.x}", 3, r"\* needs quotes"),
        ("image: {{ image }}", 3, r"\{ needs quotes"),
        ("command: [a, b\n    image: x", 4, "bracket .*not closed"),
        ('command: "C:\\data"', 3, "backslash .*quote with '"),
        ("labels:\n      - a: b", 4, "KEY=value"),
        ("environment:\n      -A=1", 3, "dash needs a space"),
        (
            "image: x\n<<<<<<< HEAD\n    tty: true\n=======\n    tty: false\n>>>>>>> other",
            4,
            "merge conflict",
        ),
    ],
)
def test_a_mistake_is_told_with_its_line_and_what_to_do(body: str, line: int, advice: str) -> None:
    error = refusal(f"services:\n  web:\n    {body}\n")
    assert error.line == line
    assert re.search(f"; .*{advice}", error.problem)
