"""Checks a node against placement constraints (swarmkit manager/constraint, and more operators).

Keys and values are compared ignoring case.  A constraint is turned into a function once, because a
round tests it on every node.
"""

import contextlib
import ipaddress
import operator
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache

from swarmd.lib.memo import Memo
from swarmd.model.node import Node
from swarmd.model.scheduling.constraints import MAX_TERMS, NUMBER, Term, parse, placement_excess
from swarmd.model.scheduling.patterns import is_like
from swarmd.model.settings import TAINTS, TOLERATE

type NodeTest = Callable[[Node], bool]
#: A function that returns a node's value for one key, or None if the node lacks that label.
type _Getter = Callable[[Node], str | None]

_COMPARISONS = {">": operator.gt, ">=": operator.ge, "<": operator.lt, "<=": operator.le}
_FIELDS: dict[str, _Getter] = {
    "node.id": lambda node: node.id,
    "node.ip": lambda node: node.status.addr,
    "node.hostname": lambda node: node.hostname,
    "node.role": lambda node: node.role.value,
    "node.platform.os": lambda node: node.description.platform.os if node.description else "",
    "node.platform.arch": lambda node: (
        node.description.platform.architecture if node.description else ""
    ),
}
#: A round tests each node many times, so the last result is cached for constraints of at least this
#: many characters.
_MIN_CACHED_CHARS = 200
_last_result: Memo[Node, dict[NodeTest, bool]] = Memo(lambda _: {})


def matches(expressions: Sequence[str], node: Node) -> bool:
    """Return whether the node satisfies all the constraints.

    For a constraint on topology, the node only has to have its key.

    Stored constraints that are beyond the limits are not evaluated.  They move no running task, and
    a filter keeps new tasks from being placed.
    """
    if not expressions or len(expressions) > MAX_TERMS:
        return True
    return _compile_all(tuple(expressions))(node)


@lru_cache(maxsize=4096)
def _compile_all(expressions: tuple[str, ...]) -> NodeTest:
    if placement_excess(expressions):
        return lambda _: True
    tests = [node_test(expression) for expression in expressions]

    def test_all(node: Node) -> bool:
        return all(test(node) for test in tests)

    def test_all_cached(node: Node) -> bool:
        latest = _last_result(node)
        if test_all not in latest:
            latest.clear()
            latest[test_all] = test_all(node)
        return latest[test_all]

    total_chars = sum(map(len, expressions))
    return test_all if total_chars < _MIN_CACHED_CHARS else test_all_cached


@lru_cache(maxsize=4096)
def node_test(expression: str) -> NodeTest:
    """Return a function that says whether a node satisfies one constraint."""
    tests = [_compile_term(term) for term in parse(expression).terms]
    if len(tests) == 1:
        return tests[0]
    return lambda node: any(test(node) for test in tests)


def value_of(key: str, node: Node) -> str:
    """Return the node's value for the key of a constraint, or "" if it has none."""
    read = _find_getter(key)
    return (read(node) or "") if read else ""


def _compile_term(term: Term) -> NodeTest:
    read = _find_getter(term.key)
    kind = term.operator
    if read is None:
        return lambda _: False  # an unknown key: not even `!=` holds
    if kind in ("==", "!=", "IN", "!IN"):
        return _compile_equality(term, read)
    if kind in ("=~", "!~"):
        pattern = term.value
        expected = kind == "=~"
        is_ip = term.key.lower() == "node.ip"

        def matches_pattern(node: Node) -> bool:
            value = (read(node) or None) if is_ip else read(node)  # a label may be empty
            return (value is not None and is_like(pattern, value)) is expected

        return matches_pattern
    if compare := _COMPARISONS.get(kind):
        bound = float(term.value)

        def compares(node: Node) -> bool:
            text = read(node) or ""
            return bool(NUMBER.fullmatch(text) and compare(float(text), bound))

        return compares
    return lambda node: bool(read(node))


def _compile_equality(term: Term, read: _Getter) -> NodeTest:
    is_list = term.operator.endswith("IN")
    expected = not term.operator.startswith("!")
    items = term.value[1:-1].split(",") if is_list else [term.value]
    values = frozenset(item.strip().lower() for item in items)
    if term.key.lower() != "node.ip":

        def has_value(node: Node) -> bool:
            value = read(node)
            return (value is not None and value.lower() in values) is expected

        return has_value
    networks = _index_networks(values)

    def has_address(node: Node) -> bool:
        version, address = _parse_address(node.status.addr)
        are_both_valid = version and networks
        if not is_list and not are_both_valid:
            return False  # an invalid address: neither `==` nor `!=` holds
        for mask, starts in networks.get(version, {}).items():
            if address & mask in starts:
                return expected
        return not expected

    return has_address


@lru_cache(maxsize=4096)
def _parse_address(text: str) -> tuple[int, int]:
    """Return the IP version and the address as a number, or zeros if it is invalid."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return 0, 0
    return address.version, int(address)


def _index_networks(items: frozenset[str]) -> dict[int, dict[int, set[int]]]:
    """Index subnets as IP version → mask → first addresses.  An invalid item matches nothing."""
    index: dict[int, dict[int, set[int]]] = {}
    for item in items:
        with contextlib.suppress(ValueError):
            network = ipaddress.ip_network(item, strict=False)
            masks = index.setdefault(network.version, {})
            masks.setdefault(int(network.netmask), set()).add(int(network.network_address))
    return index


@lru_cache(maxsize=4096)
def _find_getter(key: str) -> _Getter | None:
    """Return the function that reads this key from a node, or None if the key is unknown."""
    lowered = key.lower()
    label = key.split(".", 2)[-1]
    if lowered.startswith("node.labels."):
        return lambda node: node.spec.labels.get(label)
    if lowered.startswith("engine.labels."):
        return lambda node: node.description.engine.labels.get(label) if node.description else None
    return _FIELDS.get(lowered)


def untolerated(node_labels: Mapping[str, str], service_labels: Mapping[str, str]) -> list[str]:
    """Return the node's taints that keep the service's new tasks away."""
    if TAINTS not in node_labels:
        return []
    taints = set(node_labels[TAINTS].replace(",", " ").split())
    tolerated = service_labels.get(TOLERATE, "").replace(",", " ").split()
    return [] if "*" in tolerated else sorted(taints.difference(tolerated))
