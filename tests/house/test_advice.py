"""A command that can touch data or the quorum is advised as a `NextStep`, never inside a sentence.

Only a step states its cost, is parsed by `test_steps.py`, and is followed by the random tests.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.house.tree import PRODUCT, files, parsed

_RISKY = re.compile(
    r"swarm leave|--force-new-cluster|swarmd (?:recover|restore|down)\b"
    r"|node (?:rm|demote|promote|drain|reboot)\b|--availability drain|--move-data|--label-rm"
    r"|volume (?:rm|restore|return|move|accept-loss)\b|--allow-empty|(?:stack|service) rm\b"
    r"|docker (?:(?!builder)\w+ prune|rm|stop|kill|update|compose -p)\b|down (?:-v|--volumes)|rm -r\b"
)
#: These name commands without advising them: the simulator, the help, and the scripts that run them.
_NO_ADVICE = ("sim", "cli/help", "cli/commands/swarm_mode/_scripts.py")
#: Clients compare these with Docker's, word for word.
_DOCKERS_TEXTS = {"IN_SWARM", "_LEAVING", "_RESTORE"}


def find_commands(node: ast.AST) -> Iterator[str]:
    """The risky commands in sentences, each with its line."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return  # a docstring
        case ast.Call(func=ast.Name(id="switch") | ast.Attribute(attr="option")):
            return  # the help of a flag
        case ast.Assign(targets=[ast.Name(id=name)]) if name in _DOCKERS_TEXTS:
            return
        case ast.Constant(value=str(text)) if " " in text:
            yield from (f"{node.lineno}: {command}" for command in _RISKY.findall(text))
    for child in ast.iter_child_nodes(node):
        yield from find_commands(child)


def may_advise(file: Path) -> bool:
    return not any(file.is_relative_to(PRODUCT / path) for path in _NO_ADVICE)


def test_no_sentence_advises_a_risky_command() -> None:
    found = [
        f"{file.relative_to(PRODUCT)}:{command}"
        for file in filter(may_advise, files())
        for command in find_commands(parsed(file))
    ]
    assert not found, "make a NextStep of each, and follow it in a test (tests/advice.py)"


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ('def check(x):\n "After swarm leave."\n return ("run `swarmd node "\n f"rm {x}`")', 1),
        ('NextStep("remove it", ("swarmd", "node", "rm", x))', 0),
        ('NextStep("remove it with `swarmd node rm`")', 1),
    ],
)
def test_a_command_is_found_across_lines_but_not_in_a_docstring(source: str, found: int) -> None:
    assert len(list(find_commands(ast.parse(source)))) == found
