"""Commands wait through `client.polling`, and errors are recognised by their class or code."""

import ast
import re
from collections.abc import Callable

import pytest

from swarmd.errors import ErrorCode
from tests.house.tree import ROOT, files, name_of, parsed

CLIENTS = ("apps", "cli", "client", "deploy")
#: Modules with a loop of requests that needs no `poll`.
OWN_LOOPS = {
    "client.polling": "is the one way",
    "client.nodes": "repeats a write at once after a conflict",
    "cli.commands.history": "reads pages",
}
#: Modules that read the messages of other software, which has no codes.  `old_errors` reads Docker's.
FOREIGN_MESSAGES = {
    "the engine": "agent.files agent.node_local agent.outcome engine._removal engine.calls "
    "engine.client dataplane.overlay.apply dataplane.overlay.wireguard images.room volumes.take_over.installation",
    "a registry": "engine.tags",
    "nft": "ingress.udp_flows",
    "msgspec": "api.read",
    "rattler": "packager.downloads",
    "tomllib": "apps.template",
    "requests": "health.notify.sender",
}
_MESSAGE = re.compile(
    r"str\({0}\)|\b{0}\.(message|args)\b".format(r"(e|\w*(error|failure|refus(al|ed)))")
)
_MATCHERS = ("startswith", "endswith", "search", "match", "fullmatch", "find", "findall")


def is_own_wait(node: ast.AST) -> bool:
    """A sleep, a pause in a loop, or a `while` that makes requests."""
    if isinstance(node, ast.Call):
        return "sleep" in (getattr(node.func, "attr", ""), getattr(node.func, "id", ""))
    if isinstance(node, ast.For):
        return bool(re.search(r"\bpause\(", ast.unparse(node)))
    pattern = r"\bpause\(|client\.(get|list|find|post|call|delete)\("
    return isinstance(node, ast.While) and bool(re.search(pattern, ast.unparse(node)))


def is_match_of_message(node: ast.AST) -> bool:
    """A search in an error's message, or its comparison with a constant."""
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()]):
            pass
        case ast.Compare(comparators=[ast.Constant(value=str())]):
            pass
        case ast.Compare(comparators=[ast.Name(id=name)]) if name.isupper():
            pass
        case ast.Call(func=ast.Attribute(attr=name)) if name in _MATCHERS:
            pass
        case _:
            return False
    return bool(_MESSAGE.search(ast.unparse(node)))


def list_modules(
    has: Callable[[ast.AST], bool], hint: str, packages: tuple[str, ...] = ("",)
) -> set[str]:
    """Only files in which the pattern `hint` occurs are parsed."""
    names = {name_of(file).removeprefix("swarmd."): file for file in files()}
    return {
        name
        for name, file in names.items()
        if name.startswith(packages)
        and re.search(hint, file.read_text())
        and any(map(has, ast.walk(parsed(file))))
    }


def test_no_command_has_a_polling_loop_of_its_own() -> None:
    assert list_modules(is_own_wait, "sleep|pause|while ", CLIENTS) == set(OWN_LOOPS), (
        "use client.polling.poll"
    )


def test_no_module_matches_the_message_of_an_error_of_swarmd() -> None:
    allowed = set(" ".join(FOREIGN_MESSAGES.values()).split())
    assert (
        list_modules(is_match_of_message, r"str\(\w*(e|error|refusal|refused)\)|\.message|\.args")
        == allowed
    ), "compare `error.code` with an ErrorCode"


@pytest.mark.parametrize(
    ("check", "source"),
    [
        (is_own_wait, "time.sleep(1)"),
        (is_own_wait, "for _ in range(9): pause(1)"),
        (is_own_wait, "while self._client.list('/tasks'): pass"),
        (is_match_of_message, "'too old' not in error.message"),
        (is_match_of_message, "error.message != 'page not found'"),
        (is_match_of_message, "str(error) == _UNKNOWN"),
        (is_match_of_message, "str(failure).lower().endswith(REMOVED)"),
        (is_match_of_message, "_NEED.search(text := str(error))"),
    ],
)
def test_the_checks_find_the_usual_forms(check: Callable[[ast.AST], bool], source: str) -> None:
    assert any(map(check, ast.walk(ast.parse(source))))


def test_the_manual_explains_each_code() -> None:
    page = (ROOT / "docs/reference/api.md").read_text()
    assert [code for code in ErrorCode if f"`{code}`" not in page] == []
