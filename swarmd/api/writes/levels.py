"""Refuses a feature while some managers or nodes run a swarmd that is too old for it.

A feature level is a number that grows when a release adds something that older releases cannot
read. The cluster's level rises once all managers support the higher level.
"""

from collections.abc import Iterable

from swarmd.errors import ErrorCode, PreconditionError
from swarmd.model.features import PORT_ADDRESSES_LEVEL, PREVIEWS_LEVEL
from swarmd.model.names import is_stack_pattern
from swarmd.store.entry import level_of
from swarmd.store.view import View


def check_nodes(view: View, needed: int, what: str) -> None:
    """Raise PreconditionError unless every node, also each worker, reports the needed level."""
    outdated = sorted(
        node.hostname or node.id for node in view.nodes().values() if node.feature_level < needed
    )
    if outdated:
        raise PreconditionError(
            f"the swarmd of these nodes is too old for {what}, or has not reported its version "
            f"yet: {', '.join(outdated)}. Upgrade it there, or remove the nodes, then try again"
        ).with_code(ErrorCode.TOO_OLD)


def check_level(view: View, needed: int, what: str) -> None:
    """Raise PreconditionError unless the cluster has the feature level that `what` needs.

    The error names the managers that are too old.
    """
    if level_of(view.cluster) >= needed:
        return
    too_old = sorted(
        node.hostname or node.id
        for node in view.nodes().values()
        if node.member is not None and node.member.feature_level < needed
    )
    if too_old:
        raise PreconditionError(
            f"the swarmd of these managers is too old for {what}: {', '.join(too_old)}. Upgrade it "
            "there, then try again"
        ).with_code(ErrorCode.TOO_OLD)
    raise PreconditionError(
        f"the last manager that was too old for {what} has just been upgraded: try again in a minute"
    ).with_code(ErrorCode.UPGRADING)


def check_stack_patterns(view: View, scopes: Iterable[str]) -> None:
    """Raise PreconditionError for a pattern like `pr-*` while a manager would read it as a name."""
    if any(map(is_stack_pattern, scopes)):
        check_level(view, PREVIEWS_LEVEL, "patterns of stacks")


def check_port_addresses(view: View) -> None:
    """Raise PreconditionError while an older leader would publish a port on all addresses."""
    check_level(view, PORT_ADDRESSES_LEVEL, "ports with an address")
