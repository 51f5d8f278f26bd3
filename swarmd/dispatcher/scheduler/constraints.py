"""Checks a node against placement constraints (swarmkit manager/constraint, and more operators).

Keys and values are compared ignoring case.
"""

import contextlib
import ipaddress
import operator
from collections.abc import Sequence
from functools import lru_cache

from swarmd.lib.remembered import Remembered
from swarmd.model.constraints import NUMBER, Term, parse, placement_excess
from swarmd.model.node import Node
from swarmd.model.patterns import is_like

_ORDERS = {">": operator.gt, ">=": operator.ge, "<": operator.lt, "<=": operator.le}
#: A round asks about each node many times.  From so many characters on, the last answer is kept.
_LONG = 200
_latest: Remembered[Node, dict[tuple[str, ...], bool]] = Remembered(lambda _: {})


def matches(expressions: Sequence[str], node: Node) -> bool:
    """Whether the node satisfies all the constraints; one on topology only needs its key.

    Constraints beyond the limits, which an older version stored, are not evaluated.  They move no
    running task, and a filter places no new one.
    """
    if not expressions or placement_excess(expressions):
        return True
    if sum(map(len, expressions)) < _LONG:
        return _all_hold(expressions, node)
    latest, key = _latest(node), tuple(expressions)
    if key not in latest:
        latest.clear()
        latest[key] = _all_hold(expressions, node)
    return latest[key]


def _all_hold(expressions: Sequence[str], node: Node) -> bool:
    for expression in expressions:
        for term in parse(expression).terms:
            if _holds(term, node):
                break
        else:
            return False
    return True


def value_of(key: str, node: Node) -> str:
    """The node's value for the key of a constraint; empty if it has none."""
    if key.lower() == "node.ip":
        return node.status.addr
    return "".join(_values(key, key.lower(), node) or ())


def _holds(term: Term, node: Node) -> bool:
    if term.operator in ("==", "!="):
        return _equals(term.key, term.value, node) is (term.operator == "==")
    if term.operator in ("IN", "!IN"):
        return _is_in(term, node) is (term.operator == "IN")
    value = value_of(term.key, node)
    if term.operator in ("=~", "!~"):
        exists = value or _values(term.key, term.key.lower(), node)  # a label may be empty
        return bool(exists and is_like(term.value, value)) is (term.operator == "=~")
    if order := _ORDERS.get(term.operator):
        return bool(NUMBER.fullmatch(value) and order(float(value), float(term.value)))
    return bool(value)


def _is_in(term: Term, node: Node) -> bool:
    if term.key.lower() != "node.ip":
        values = _values(term.key, term.key.lower(), node) or ()
        return any(value.lower() in _items(term.value) for value in values)
    try:
        address = ipaddress.ip_address(node.status.addr)
    except ValueError:
        return False
    networks = _networks(term.value).get(address.version, {})
    return any(int(address) & mask in starts for mask, starts in networks.items())


@lru_cache(maxsize=1024)
def _items(listed: str) -> frozenset[str]:
    return frozenset(item.strip().lower() for item in listed[1:-1].split(","))


@lru_cache(maxsize=1024)
def _networks(listed: str) -> dict[int, dict[int, set[int]]]:
    """IP version → mask → first addresses.  An invalid item matches nothing."""
    found: dict[int, dict[int, set[int]]] = {}
    for item in _items(listed):
        with contextlib.suppress(ValueError):
            network = ipaddress.ip_network(item, strict=False)
            masks = found.setdefault(network.version, {})
            masks.setdefault(int(network.netmask), set()).add(int(network.network_address))
    return found


def _equals(key: str, wanted: str, node: Node) -> bool | None:
    """None for an unknown key or an invalid address: then neither `==` nor `!=` holds."""
    if key.lower() == "node.ip":
        try:
            return ipaddress.ip_address(node.status.addr) in ipaddress.ip_network(
                wanted, strict=False
            )
        except ValueError:
            return None
    values = _values(key, key.lower(), node)
    return None if values is None else wanted.lower() in [value.lower() for value in values]


def _values(key: str, lowered: str, node: Node) -> list[str] | None:
    """The node's value for a key: at most one; None = no such key exists, so nothing matches."""
    description = node.description
    simple = {
        "node.id": node.id,
        "node.hostname": node.hostname,
        "node.role": node.role.value,
        "node.platform.os": description.platform.os if description else "",
        "node.platform.arch": description.platform.architecture if description else "",
    }
    if lowered in simple:
        return [simple[lowered]]
    for prefix, labels in (
        ("node.labels.", node.spec.labels),
        ("engine.labels.", description.engine.labels if description else {}),
    ):
        if lowered.startswith(prefix):
            label = key[len(prefix) :]
            return [labels[label]] if label in labels else []
    return None
