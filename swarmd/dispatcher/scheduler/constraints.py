"""Checks a node against placement constraints (swarmkit manager/constraint, and more operators).

Keys and values are compared ignoring case.
"""

import ipaddress
import operator
from collections.abc import Sequence

from swarmd.model.constraints import NUMBER, Term, parse
from swarmd.model.node import Node
from swarmd.model.patterns import is_like

_ORDERS = {">": operator.gt, ">=": operator.ge, "<": operator.lt, "<=": operator.le}


def matches(expressions: Sequence[str], node: Node) -> bool:
    """Whether the node satisfies all the constraints; one on topology only needs its key."""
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
        is_in = any(_equals(term.key, item.strip(), node) for item in term.value[1:-1].split(","))
        return is_in is (term.operator == "IN")
    value = value_of(term.key, node)
    if term.operator in ("=~", "!~"):
        exists = value or _values(term.key, term.key.lower(), node)  # a label may be empty
        return bool(exists and is_like(term.value, value)) is (term.operator == "=~")
    if order := _ORDERS.get(term.operator):
        return bool(NUMBER.fullmatch(value) and order(float(value), float(term.value)))
    return bool(value)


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
