"""Finds nodes whose traffic should be encrypted, and is not.  Pure."""

from collections.abc import Iterator, Sequence

from swarmd.defaults import ENCRYPTION_PROBLEM, TUNNEL_PORT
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
    pairs = [] if is_enforced else list_plain_pairs(view)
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
    elif pairs:
        plain = [node for pair in pairs for node in pair]
        numbers = {node.description.tunnel_port for node in plain if node.description}
        ports = " and ".join(f"{number or TUNNEL_PORT}/udp" for number in sorted(numbers))
        down = [node for node in plain if node.status.state is NodeState.DOWN]
        yield _describe(
            f"traffic {_name_ends(pairs)} is not encrypted",
            "nothing passes their tunnel, so anybody on the way can read and forge that traffic",
            NextStep(f"open {ports} between the hosts, in both directions"),
            NextStep("find the rule that blocks it, or another cause", ("swarmd", "doctor")),
            *([NextStep(f"start {_join_names(down)} again, or remove it")] if down else []),
        )
    elif paired and not is_enforced:
        yield _describe(
            "traffic between the nodes is not all encrypted yet",
            "they still try their tunnels",
            NextStep("wait for some seconds"),
        )


def _describe(title: str, cause: str, *steps: NextStep) -> Problem:
    return Problem(
        key=ENCRYPTION_PROBLEM,
        topic=Topic.NETWORK,
        severity=Severity.CRITICAL,
        title=title,
        cause=cause,
        command="swarmd doctor",
        steps=steps,
    )


def _name_ends(pairs: Sequence[tuple[Node, Node]]) -> str:
    """Name the one node that is in all these pairs, which is the likely cause, or else all nodes."""
    nodes = [node for pair in pairs for node in pair]
    common_ids = set.intersection(*({node.id for node in pair} for pair in pairs))
    if len(common_ids) == 1:
        return f"with {_join_names([node for node in nodes if node.id in common_ids])}"
    return f"between {_join_names(nodes)}"


def _join_names(nodes: Sequence[Node]) -> str:
    *others, last = sorted({node.hostname for node in nodes})
    if len(others) >= _MAX_NAMES:
        return f"{', '.join(others[:_MAX_NAMES])} and {len(others) + 1 - _MAX_NAMES} more"
    return f"{', '.join(others)} and {last}" if others else last
