"""The real command line takes the arguments of each step in the source.

Only the words that are written out are known here.  `tests/advice.py` parses the whole commands,
whenever a simulated daemon sends steps.
"""

import ast
from collections.abc import Iterator

import pytest

from swarmd.cli.command import UsageError
from tests.advice import parse_command
from tests.house.tree import PRODUCT, files, parsed


def list_commands() -> Iterator[object]:
    """Each tuple that begins with `swarmd` and a verb, in the modules that make steps."""
    for file in files():
        if "NextStep(" not in file.read_text():
            continue
        for node in ast.walk(parsed(file)):
            match node:
                case ast.Tuple(elts=[ast.Constant(value="swarmd"), ast.Constant(), *_] as words):
                    args = [
                        word.value if isinstance(word, ast.Constant) else "name"
                        for word in words
                        if not isinstance(word, ast.Starred)
                    ]
                    yield pytest.param(args, id=f"{file.relative_to(PRODUCT)}: {' '.join(args)}")


@pytest.mark.parametrize("args", list(list_commands()))
def test_the_command_line_takes_a_step(args: list[str]) -> None:
    parse_command(args)


@pytest.mark.parametrize("line", ["volume accept", "volume accept-loss", "node promote --yes h1"])
def test_a_wrong_command_argument_or_flag_is_noticed(line: str) -> None:
    with pytest.raises(UsageError):
        parse_command(["swarmd", *line.split()])
