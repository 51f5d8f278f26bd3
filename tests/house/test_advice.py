"""Each message that advises a risky command has a row in advice.toml, which names its test."""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from tests.house.tree import PRODUCT, ROOT, files, parsed

#: What can touch data or the quorum.
_RISKY = re.compile(
    r"swarm leave|leave the swarm|--force-new-cluster|swarmd (?:recover|restore|down)\b"
    r"|node (?:rm|demote|promote|drain|reboot)\b|--availability drain|--move-data|--label-rm"
    r"|volume (?:rm|restore|return|move|accept-loss)\b|--allow-empty|(?:stack|service) rm\b"
    r"|docker (?:(?!builder)\w+ prune|rm|stop|kill|update|compose -p)\b|down (?:-v|--volumes)|rm -r\b"
    r"|(?:out of the|(?:move|delete) (?:its|the)) state directory|from its data root"
)
_TESTS = tomllib.loads(Path(__file__).with_name("advice.toml").read_text())


def find_advice(node: ast.AST, owner: str = "") -> Iterator[tuple[str, str]]:
    """The risky commands in strings, each with the name of its function or constant."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return  # a docstring
        case ast.Call(func=ast.Name(id="switch") | ast.Attribute(attr="option")):
            return  # the help of a flag
        case ast.Constant(value=str(text)) if " " in text:
            yield from ((owner, command) for command in _RISKY.findall(text))
        case (
            ast.FunctionDef(name=name)
            | ast.AsyncFunctionDef(name=name)
            | ast.Assign(targets=[ast.Name(id=name)])
            | ast.AnnAssign(target=ast.Name(id=name))
        ):
            owner = owner or name
    for child in ast.iter_child_nodes(node):
        yield from find_advice(child, owner)


def list_rows() -> Iterator[str]:
    for file in files():
        if not file.is_relative_to(PRODUCT / "sim"):
            found = sorted(set(find_advice(parsed(file))))
            for owner in dict(found):
                commands = ", ".join(command for name, command in found if name == owner)
                yield f"{file.relative_to(PRODUCT)} {owner}: {commands}"
    for file in sorted((PRODUCT / "console" / "static").glob("*.js")):
        if commands := ", ".join(sorted(set(_RISKY.findall(file.read_text())))):
            yield f"{file.relative_to(PRODUCT)}: {commands}"


def test_all_risky_advice_names_its_test() -> None:
    found = set(list_rows())
    named = {row for tests in _TESTS.values() for rows in tests.values() for row in rows}
    assert not found - named, (
        "follow this advice in a test (tests/advice.py), and name it in advice.toml"
    )
    assert not named - found, "this advice is gone or has changed: correct advice.toml"


def test_the_named_tests_exist() -> None:
    for file, tests in _TESTS.items():
        defined = {getattr(node, "name", "") for node in parsed(ROOT / "tests" / file).body}
        assert not tests.keys() - defined, file


def test_advice_is_found_across_lines_but_not_in_a_docstring() -> None:
    source = 'def check(x):\n "After swarm leave."\n return ("run `swarmd node "\n f"rm {x}`")'
    assert list(find_advice(ast.parse(source))) == [("check", "node rm")]
