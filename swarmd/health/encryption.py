"""Finds nodes whose traffic should be encrypted, and is not.  Pure."""

from collections.abc import Iterator, Sequence

from swarmd.defaults import TUNNEL_PORT
from swarmd.health.problem import Problem, Topic
from swarmd.lib.advice import NextStep
from swarmd.model.features import LEVEL_0_7
from swarmd.model.networking.devices import TUNNEL_REMEDY
from swarmd.model.node import Node, NodeState
from swarmd.model.receiver import Severity
from swarmd.model.settings import read_encryption
from swarmd.store.encryption import get_enforced, list_paired, list_plain_pairs
from swarmd.store.view import View

_MAX_NAMES = 5


def find_plain_traffic(view: View) -> Iterator[Problem]:
    """Yield one problem for all pairs without a tunnel, with the cause that comes first."""
    if view.cluster is None:
        return
    wanted = read_encryption(view.cluster.spec.labels)
    is_enforced = get_enforced(view.cluster) is wanted
    paired = [node for node in list_paired(view, wanted) if node.description]
    older = [node for node in paired if node.feature_level < LEVEL_0_7]
    unable = [node for node in paired if node.description and not node.description.tunnel_key]
    plain = [] if is_enforced else [node for pair in list_plain_pairs(view) for node in pair]
    if older:
        yield _describe(
            f"traffic with {_join_names(older)} is not encrypted",
            "swarmd encrypts it from version 0.7 on, if WireGuard is installed and its port is open",
            NextStep("upgrade all nodes", ("swarmd", "node", "upgrade")),
        )
    elif unable:
        outcome = "is blocked" if is_enforced else "is not encrypted"
        yield _describe(
            f"traffic with {_join_names(unable)} {outcome}",
            "WireGuard is missing",
            NextStep(TUNNEL_REMEDY),
        )
    elif plain:
        numbers = {node.description.tunnel_port for node in plain if node.description}
        ports = " and ".join(f"{number or TUNNEL_PORT}/udp" for number in sorted(numbers))
        down = [node for node in plain if node.status.state is NodeState.DOWN]
        yield _describe(
            f"traffic between {_join_names(plain)} is not encrypted",
            "nothing passes their tunnel, so anybody on the way can read and forge that traffic",
            NextStep(f"open {ports} between the hosts, in both directions"),
            NextStep("if it is open, look for the cause", ("swarmd", "doctor")),
            *([NextStep(f"start {_join_names(down)} again, or remove it")] if down else []),
        )


def _describe(title: str, cause: str, *steps: NextStep) -> Problem:
    return Problem(
        key="encryption",
        topic=Topic.NETWORK,
        severity=Severity.CRITICAL,
        title=title,
        cause=cause,
        command="swarmd doctor",
        steps=steps,
    )


def _join_names(nodes: Sequence[Node]) -> str:
    *others, last = sorted({node.hostname for node in nodes})
    if len(others) >= _MAX_NAMES:
        return f"{', '.join(others[:_MAX_NAMES])} and {len(others) + 1 - _MAX_NAMES} more"
    return f"{', '.join(others)} and {last}" if others else last
