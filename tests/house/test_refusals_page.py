"""docs/reference/from-swarm.md lists all that swarmd does not support: it quotes each such error."""

import ast
import re
from collections.abc import Iterator

from tests.house.tree import ROOT, files, parsed

PAGE = ROOT / "docs/reference/from-swarm.md"
#: A node's answer to a newer node's call; no feature of Swarm.
_BETWEEN_NODES = "this node does not answer …"


def refusing() -> list[ast.Module]:
    """The modules that may refuse something as unsupported."""
    sign = re.compile(r"UnsupportedError\(|not supported")
    return [parsed(file) for file in files() if sign.search(file.read_text())]


def quotations() -> list[str]:
    """What stands in backticks in the last column of the section's tables."""
    section = PAGE.read_text().split("\n## What swarmd refuses\n")[1].split("\n## ")[0]
    cells = re.findall(r"([^|]*)\|$", section, re.MULTILINE)
    return [quotation for cell in cells for quotation in re.findall(r"`([^`]+)`", cell)]


def texts(node: ast.AST) -> Iterator[str]:
    """The strings in a piece of code, with `…` for each value in an f-string."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(str(p.value) if isinstance(p, ast.Constant) else "…" for p in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    else:
        for child in ast.iter_child_nodes(node):
            yield from texts(child)


def refusals(module: ast.Module) -> Iterator[str]:
    """The message of each UnsupportedError: its own text, else that of its function's constants."""
    constants = {
        ast.unparse(one.targets[0]): one.value for one in module.body if isinstance(one, ast.Assign)
    }

    def named(node: ast.AST) -> list[str]:
        names = (one.id for one in ast.walk(node) if isinstance(one, ast.Name))
        found = (text for name in names if name in constants for text in texts(constants[name]))
        return [text for text in found if " " in text]

    for function in ast.walk(module):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for call in ast.walk(function):
                if isinstance(call, ast.Call) and ast.unparse(call.func) == "UnsupportedError":
                    yield from [*texts(call)] or named(call) or named(function) or [function.name]


def test_the_page_quotes_each_error_for_something_unsupported() -> None:
    found = {message for module in refusing() for message in refusals(module)}
    quoted = quotations()
    assert {one for one in found if not any(q in one for q in quoted)} == {_BETWEEN_NODES}


def test_each_quoted_error_exists() -> None:
    said = "\n".join(text for module in refusing() for text in texts(module))
    assert [quotation for quotation in quotations() if quotation not in said] == []
