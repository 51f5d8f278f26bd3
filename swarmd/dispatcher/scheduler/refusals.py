"""Explains why a node cannot take a service's task, and what would help.  Pure.

`filters` decides; this module gives more detail than Swarm's counts of nodes.  Remedies are
shell-quoted, since users paste them and nodes choose their own names.
"""

import shlex
from collections.abc import Collection, Sequence

import msgspec

from swarmd.dispatcher.scheduler.constraints import matches, parse
from swarmd.lib.golang import size_text
from swarmd.model.devices import TUNNEL_REMEDY
from swarmd.model.grants import allow_flags
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.spec import Platform, Reservations, kind_of
from swarmd.store.usage import NodeUsage

_LABEL = "node.labels."
_NANO = 1_000_000_000


class Refusal(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One reason why a node refuses a task, and the command that fixes it, if any."""

    text: str
    remedy: str = ""


def not_ready(node: Node) -> Refusal:
    """The refusal of a node that is down or otherwise closed to new tasks."""
    if node.status.state is NodeState.DOWN:
        return Refusal(text="is down")
    if not node.status.engine_reachable:
        return Refusal(text="its engine does not answer")
    if node.spec.availability is Availability.ACTIVE:
        return Refusal(text="is not ready yet")
    word = "drained" if node.spec.availability is Availability.DRAIN else "paused"
    activate = shlex.join(("swarmd", "node", "update", "--availability", "active", node.hostname))
    return Refusal(text=f"is {word}", remedy=activate)


def too_old(node: Node) -> Refusal:
    """The refusal of a node whose swarmd lacks a feature that the service needs."""
    del node
    return Refusal(text="its swarmd is too old for what the service asks for: upgrade it")


def no_room(wanted: Reservations, node: Node, usage: NodeUsage) -> Refusal:
    """The refusal for reservations that do not fit, each with the amount that is free."""
    has = node.description.resources if node.description else None
    if has is None:
        return Refusal(text="has not reported its resources yet")
    lacks = []
    free = has.memory_bytes - usage.memory_bytes
    if wanted.memory_bytes > free:
        lacks.append(
            f"{size_text(wanted.memory_bytes)} of memory: {size_text(max(0, free))} of "
            f"{size_text(has.memory_bytes)} are free"
        )
    free = has.nano_cpus - usage.nano_cpus
    if wanted.nano_cpus > free:
        lacks.append(
            f"{wanted.nano_cpus / _NANO:g} CPUs: {max(0, free) / _NANO:g} of "
            f"{has.nano_cpus / _NANO:g} are free"
        )
    if not lacks:
        kinds = dict.fromkeys(map(kind_of, wanted.generic_resources))
        lacks.append(f"{', '.join(kinds)}: not enough are free")
    return Refusal(text=f"each task reserves {' and '.join(lacks)}")


NO_ENCRYPTION = Refusal(text=f"it cannot encrypt: {TUNNEL_REMEDY}")


def not_allowed(grants: Sequence[str]) -> Refusal:
    """The refusal of a node whose administrator has not allowed the host access."""
    return Refusal(text=f"its swarmd was started without {allow_flags(grants)}")


def no_plugin(needed: Collection[tuple[str, str]]) -> Refusal:
    """The refusal of a node whose engine lacks a volume, network or log driver."""
    names = ", ".join(sorted(name for _, name in needed))
    return Refusal(text=f"its engine lacks a plugin that the service needs ({names})")


def constraints(expressions: Sequence[str], node: Node) -> Refusal:
    """The refusal for the first unmet constraint, with the label change that would meet it."""
    failing = next(one for one in expressions if not matches([one], node))
    asked = parse(failing)
    if not asked.key.lower().startswith(_LABEL):
        return Refusal(text=f"does not meet {failing}")
    label = asked.key[len(_LABEL) :]
    value = node.spec.labels.get(label)
    text = f"does not meet {failing}: " + (
        f"its label {label} is {value}" if value is not None else f"it has no label {label}"
    )
    if not asked.is_equal:
        change = ("--label-rm", label)
    else:
        change = ("--label-add", f"{label}={asked.value}")
    return Refusal(
        text=text, remedy=shlex.join(("swarmd", "node", "update", *change, node.hostname))
    )


def platform(wanted: Sequence[Platform], node: Node) -> Refusal:
    """The refusal of a node whose platform the image does not support."""
    has = node.description.platform if node.description else Platform()
    images = ", ".join(f"{one.os}/{one.architecture}" for one in wanted)
    return Refusal(text=f"is {has.os}/{has.architecture}, and the image is for {images}")


def ports(taken: Collection[tuple[str, int]]) -> Refusal:
    """The refusal for host-mode ports that other tasks use."""
    names = ", ".join(f"{port}/{protocol}" for protocol, port in sorted(taken))
    return Refusal(text=f"another task uses port {names}")


def enough(most: int) -> Refusal:
    """The refusal of a node that already has the maximum number of replicas per node."""
    are = "is 1" if most == 1 else f"are {most}"
    return Refusal(text=f"there {are} of the service already, the maximum per node")
