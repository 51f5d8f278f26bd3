"""Explains why a node cannot take a service's task, and what would help.

The module `filters` decides whether a node is refused.  Docker's messages only count the refused
nodes, and this module adds the detail for one node.  Remedies are shell-quoted, since users paste
them and nodes choose their own names.  A `reference` is the name or id that identifies a node in
such a command.

A *slot* is one replica of a service, and its *home* is the node with its data.  An *old copy* is a
volume that stayed behind when its data moved to another node.
"""

import shlex
from collections.abc import Callable, Collection, Iterator, Sequence

import msgspec

from swarmd.dispatcher.scheduler.constraints import matches, value_of
from swarmd.dispatcher.scheduler.lost_data import format_home_slot
from swarmd.dispatcher.scheduler.resources import Free, can_claim
from swarmd.lib.advice import Advice, NextStep, name_administrator
from swarmd.lib.golang import size_text
from swarmd.model.containers.grants import allow_flags
from swarmd.model.networking.devices import TUNNEL_REMEDY
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.scheduling.constraints import Term, parse
from swarmd.model.settings import STICKY
from swarmd.model.spec import Platform, Reservations, kind_of
from swarmd.store.usage import NodeUsage

_LABEL_PREFIX = "node.labels."
_NO_DATA = "no data"
_NANO = 1_000_000_000
#: The `Gap.cost` of a change that needs work on the host.
_HOST_WORK_COST = 2
#: The `Gap.cost` of a change that puts data at risk, which therefore ranks last.
_DATA_RISK_COST = 10


class Gap(msgspec.Struct, frozen=True, rename="pascal"):
    """One thing that a task needs and a node lacks: a cell of the table of nodes and filters."""

    filter: str
    need: str
    have: str
    #: what would close the gap, as an instruction
    change: str
    #: the missing share of a resource, or 1 for a change of a setting, or one of the higher costs
    #: above
    cost: float = 1.0
    #: the resource that is short: memory, CPU or a generic kind
    resource: str = ""
    #: the constraint that is not met
    constraint: str = ""

    @property
    def risks_data(self) -> bool:
        """Whether the change affects which data the task gets."""
        return self.cost == _DATA_RISK_COST and not self.resource

    @property
    def is_away_from_home(self) -> bool:
        """Whether the gap is that the slot's data is on another node."""
        return self.have == _NO_DATA


class Refusal(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One reason why a node refuses a task, and the command that fixes it, if any."""

    text: str
    remedy: str = ""
    gaps: tuple[Gap, ...] = ()


def not_ready(node: Node, reference: str = "") -> Refusal:
    """Return the refusal of a node that is down or otherwise closed to new tasks."""
    if node.status.state is NodeState.DOWN:
        gap = Gap("status", "ready", "down", "start the node", _HOST_WORK_COST)
        return Refusal(text="is down", gaps=(gap,))
    if not node.status.engine_reachable:
        gap = Gap("status", "ready", "no engine", "start its engine", _HOST_WORK_COST)
        return Refusal(text="its engine does not answer", gaps=(gap,))
    if node.spec.availability is Availability.ACTIVE:
        gap = Gap("status", "ready", node.status.state, "wait until it connects")
        return Refusal(text="is not ready yet", gaps=(gap,))
    state = "drained" if node.spec.availability is Availability.DRAIN else "paused"
    activate = shlex.join(
        ("swarmd", "node", "update", "--availability", "active", reference or node.hostname)
    )
    gap = Gap("status", "ready", state, "activate the node")
    return Refusal(text=f"is {state}", remedy=activate, gaps=(gap,))


def not_home(label: str, home: str, reference: str = "") -> Refusal:
    """Return the refusal of a node that lacks a slot's data.

    `reference` names the home, if its hostname would not.
    """
    del label  # no advice names it
    gap = Gap("home", home, _NO_DATA, f"move the data from {reference or home}", _DATA_RISK_COST)
    return Refusal(text=f"lacks the replica's data, which is on {home}", gaps=(gap,))


def old_copy(label: str, node: Node, restore: str, reference: str = "") -> Refusal:
    """Return the refusal of a node that a slot has left.

    `restore` is the advice to give if the slot has a backup.
    """
    args = ("swarmd", "volume", "return", format_home_slot(label), reference or node.id)
    change = restore or _advise_using_old_copy("start on its old copy", args)
    gap = Gap("home", "no old copy", "old copy", change, _DATA_RISK_COST)
    return Refusal(text="has an old copy of the replica's data", gaps=(gap,))


def old_volume(command: str) -> Refusal:
    """Return the refusal of a node with an old copy of a volume that the task writes to."""
    writing = _advise_using_old_copy("write to the old copy", shlex.split(command))
    change = f"mount it read-only. {writing}"
    gap = Gap("volume", "no old copy", "old copy", change, _DATA_RISK_COST)
    return Refusal(text="has an old copy of a volume that the task writes to", gaps=(gap,))


def given_up_copy(name: str) -> Refusal:
    """Return the refusal of a node whose volume has writes that a user has given up."""
    change = f"delete that copy, which `swarmd volume ls` shows, or label the service {STICKY}=no"
    gap = Gap("volume", "no old copy", "old copy", change, _DATA_RISK_COST)
    return Refusal(text=f"has an old copy of volume {name}", gaps=(gap,))


def old_folder() -> Refusal:
    """Return the refusal of a node in whose folder the first replica has left an old copy."""
    change = f"label the service {STICKY}=no, if its replicas may start on any files"
    gap = Gap("folder", "no old copy", "old copy", change, _DATA_RISK_COST)
    return Refusal(text="has an old copy of a folder that the task writes to", gaps=(gap,))


def _advise_using_old_copy(purpose: str, args: Sequence[str]) -> str:
    cost = "it lacks the later writes"
    step = NextStep(purpose, args, cost, loses_data=True, needs_administrator=True)
    return str(Advice("", name_administrator([step])))


def lacks_data(host: str) -> Refusal:
    """Return the refusal of a node because another has the data that the task mounts."""
    change = f"label the service {STICKY}=no, to run it without that data"
    gap = Gap("volume", "the data", "no data", change, _DATA_RISK_COST)
    return Refusal(text=f"lacks its data, which is on {host}", gaps=(gap,))


def lacks_volume(name: str) -> Refusal:
    """Return the refusal of a node that lacks a volume which has a driver or options elsewhere."""
    change = f"create volume {name} there in the same way, or give the mount its options"
    gap = Gap("volume", name, "no such volume", change, _DATA_RISK_COST)
    return Refusal(
        text=f"lacks volume {name}, which has a driver or options on another node", gaps=(gap,)
    )


def second_server(task: str) -> Refusal:
    """Return the refusal of a node on which another task is the server of a database's files."""
    other = task or "another replica"
    change = f"stop {other}, or give each server a volume of its own"
    gap = Gap("volume", "no server", "a server", change, _DATA_RISK_COST)
    return Refusal(text=f"runs {other} on the database's files", gaps=(gap,))


def too_old(node: Node) -> Refusal:
    """Return the refusal of a node whose swarmd lacks a feature that the service needs."""
    gap = Gap(
        "swarmd", "newer", f"feature level {node.feature_level}", "upgrade swarmd", _HOST_WORK_COST
    )
    return Refusal(
        text="its swarmd is too old for what the service asks for: upgrade it", gaps=(gap,)
    )


def excess(problem: str) -> Refusal:
    """Return the refusal of every node for a stored spec that is beyond the limits."""
    gap = Gap("constraints", "within the limits", "too many", "shorten the constraints")
    return Refusal(text=problem, gaps=(gap,))


def no_room(wanted: Reservations, node: Node, usage: NodeUsage, generic: Free) -> Refusal:
    """Return the refusal for reservations that do not fit, each with the amount that is free."""
    total = node.description.resources if node.description else None
    if total is None:
        gap = Gap("resources", "reported", "unknown", "wait until it reports its resources")
        return Refusal(text="has not reported its resources yet", gaps=(gap,))
    shortages = []
    gaps = []
    free = total.memory_bytes - usage.memory_bytes
    if wanted.memory_bytes > free:
        gaps.append(
            _shortage_gap("memory", wanted.memory_bytes, free, total.memory_bytes, size_text)
        )
        shortages.append(
            f"{size_text(wanted.memory_bytes)} of memory: {size_text(max(0, free))} of "
            f"{size_text(total.memory_bytes)} are free"
        )
    free = total.nano_cpus - usage.nano_cpus
    if wanted.nano_cpus > free:
        gaps.append(_shortage_gap("CPU", wanted.nano_cpus, free, total.nano_cpus, _format_cores))
        shortages.append(
            f"{wanted.nano_cpus / _NANO:g} CPUs: {max(0, free) / _NANO:g} of "
            f"{total.nano_cpus / _NANO:g} are free"
        )
    if not shortages:
        kinds = dict.fromkeys(map(kind_of, wanted.generic_resources))
        shortages.append(f"{', '.join(kinds)}: not enough are free")
    gaps.extend(_generic_gaps(wanted, generic))
    return Refusal(text=f"each task reserves {' and '.join(shortages)}", gaps=tuple(gaps))


def _format_cores(nano_cpus: int) -> str:
    return "1 core" if nano_cpus == _NANO else f"{nano_cpus / _NANO:g} cores"


def _shortage_gap(name: str, need: int, free: int, total: int, text: Callable[[int], str]) -> Gap:
    have = text(max(0, free))
    change = f"free {text(need - free)}" if need <= total else f"reserve less than {have}"
    cost = min(1.0, (need - free) / max(1, need))
    return Gap(f"free {name}", text(need), have, f"{change} of {name}", cost, resource=name)


def _generic_gaps(wanted: Reservations, free: Free) -> Iterator[Gap]:
    for resource in wanted.generic_resources:
        request = resource.discrete_resource_spec or resource.named_resource_spec
        if request is not None and not can_claim((resource,), free):
            units = free.get(request.kind, 0)
            have = str(units) if isinstance(units, int) else ", ".join(units) or "0"
            change = f"make {request.kind}={request.value} available"
            yield Gap(
                f"free {request.kind}", str(request.value), have, change, resource=request.kind
            )


NO_POOL = Refusal(
    text="has no pool for mirrored volumes",
    gaps=(Gap("pool", "a pool", "none", "run `swarmd volume pool create` there", _HOST_WORK_COST),),
)
NO_ENCRYPTION = Refusal(
    text=f"it cannot encrypt: {TUNNEL_REMEDY}",
    gaps=(Gap("encryption", "WireGuard", "none", TUNNEL_REMEDY, _HOST_WORK_COST),),
)


def claimed_tunnel_port(port: int) -> Refusal:
    """Return the refusal of a node on which a service publishes the port of encrypted networks."""
    change = "start `swarmd daemon` there with another --encrypted-port"
    gap = Gap("encryption", f"{port}/udp", "published", change, _HOST_WORK_COST)
    return Refusal(
        text=f"a service publishes {port}/udp, which it needs to encrypt: {change}", gaps=(gap,)
    )


def no_address(network: str) -> Refusal:
    """Return the refusal of a node that needs an address of its own in a full network."""
    change = f"give network {network} a larger subnet"
    gap = Gap("network", "an address", "none", change, _HOST_WORK_COST)
    return Refusal(text=f"it needs an address in a full network: {change}", gaps=(gap,))


def not_allowed(grants: Sequence[str]) -> Refusal:
    """Return the refusal of a node whose administrator has not allowed the host access."""
    flags = allow_flags(grants)
    gap = Gap(
        "host access",
        ", ".join(grants),
        "not allowed",
        f"start swarmd with {flags}",
        _HOST_WORK_COST,
    )
    return Refusal(text=f"its swarmd was started without {flags}", gaps=(gap,))


def no_plugin(needed: Collection[tuple[str, str]]) -> Refusal:
    """Return the refusal of a node whose engine lacks a volume, network or log driver."""
    names = ", ".join(sorted(name for _, name in needed))
    gap = Gap("plugins", names, "missing", f"install the plugins {names}", _HOST_WORK_COST)
    return Refusal(text=f"its engine lacks a plugin that the service needs ({names})", gaps=(gap,))


def constraints(expressions: Sequence[str], node: Node, reference: str = "") -> Refusal:
    """Return the refusal for all unmet constraints, with the label changes that would meet them."""
    unmet = [
        _constraint_refusal(expression, node, reference or node.hostname)
        for expression in expressions
        if not matches([expression], node)
    ]
    remedies = [refusal.remedy for refusal in unmet]
    return Refusal(
        text="; ".join(refusal.text for refusal in unmet),
        remedy=" && ".join(remedies) if all(remedies) else "",
        gaps=tuple(gap for refusal in unmet for gap in refusal.gaps),
    )


def _constraint_refusal(failing: str, node: Node, reference: str) -> Refusal:
    term, *other_terms = parse(failing).terms
    # Only a constraint with a single term that uses == or != can be met by changing a label.
    need_by_operator = {} if other_terms else {"==": term.value, "!=": f"not {term.value}"}
    need = "set" if term.is_topology else need_by_operator.get(term.operator, failing)
    have = value_of(term.key, node) or "not set"
    correction = f"correct or drop the constraint {failing}"
    gaps = (Gap(term.key, need, have, correction, constraint=failing),)
    if term.operator not in need_by_operator or not term.key.lower().startswith(_LABEL_PREFIX):
        return Refusal(text=f"does not meet {failing}", gaps=gaps)
    label = term.key[len(_LABEL_PREFIX) :]
    value = node.spec.labels.get(label)
    text = f"does not meet {failing}: " + (
        f"its label {label} is {value}" if value is not None else f"it has no label {label}"
    )
    if is_own_label(label):
        return Refusal(text=text, gaps=gaps)
    if term.operator == "!=":
        change = ("--label-rm", label)
    else:
        change = ("--label-add", f"{label}={term.value}")
    return Refusal(
        text=text,
        remedy=shlex.join(("swarmd", "node", "update", *change, reference)),
        gaps=gaps,
    )


def is_own_label(label: str) -> bool:
    """Return whether a node's label means something to swarmd, and so is not advised for a constraint.

    Any deployer can write a constraint, but such a label may change the routes or the managers of all.
    """
    return label.lower().startswith("swarmd.")


def topology(term: Term, node: Node, count: int) -> Refusal:
    """Return the refusal of a node whose domain has too many tasks, or too few."""
    tasks = "1 task" if count == 1 else f"{count} tasks"
    have = f"{tasks} in {value_of(term.key, node)}"
    need = f"{term.operator} {term.value}".rstrip()
    correction = f"correct or drop the constraint {term}"
    gap = Gap(f"tasks by {term.key}", need, have, correction, constraint=str(term))
    return Refusal(text=f"does not meet {term}: {have}", gaps=(gap,))


def held(services: Sequence[str]) -> Refusal:
    """Return the refusal of a node whose free room is held for tasks of other services."""
    names = ", ".join(sorted(set(services)))
    gap = Gap("priority", "free room", f"held for {names}", f"use a higher priority than {names}")
    return Refusal(text=f"holds its free room for {names}", gaps=(gap,))


def tainted(taints: Sequence[str]) -> Refusal:
    """Return the refusal of a node with taints that the service does not tolerate."""
    names = ",".join(taints)
    gap = Gap("taints", "tolerated", names, f"tolerate {names}")
    return Refusal(text=f"the service does not tolerate its taints: {names}", gaps=(gap,))


def platform(wanted: Sequence[Platform], node: Node) -> Refusal:
    """Return the refusal of a node whose platform the image does not support."""
    actual = node.description.platform if node.description else Platform()
    images = ", ".join(f"{image.os}/{image.architecture}" for image in wanted)
    have = f"{actual.os}/{actual.architecture}"
    gap = Gap("platform", images, have, f"use an image for {have}", _HOST_WORK_COST)
    return Refusal(text=f"is {have}, and the image is for {images}", gaps=(gap,))


def ports(taken: Collection[tuple[str, int]]) -> Refusal:
    """Return the refusal for host-mode ports that other tasks use."""
    names = ", ".join(f"{port}/{protocol}" for protocol, port in sorted(taken))
    gap = Gap("host port", names, "in use", f"free port {names}")
    return Refusal(text=f"another task uses port {names}", gaps=(gap,))


def enough(most: int, count: int) -> Refusal:
    """Return the refusal of a node that already has the maximum number of replicas per node."""
    are = "is 1" if most == 1 else f"are {most}"
    change = f"raise --replicas-max-per-node to {count + 1}"
    gap = Gap("replicas", f"under {most}", str(count), change)
    return Refusal(text=f"there {are} of the service already, the maximum per node", gaps=(gap,))
