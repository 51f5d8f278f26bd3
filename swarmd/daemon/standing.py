"""Reports on the daemon's own node, for `docker info` and for `swarmd doctor`.

A `Standing` is the node's state in the swarm (inactive, pending, active, locked or error), with its
id, role and known managers.  A *refusal* means that the other nodes reject this node, because it
was removed or its certificate has expired.
"""

from collections.abc import Sequence

from swarmd.daemon.node_runner import NodeRunner
from swarmd.health.doctor.collect import collect_facts
from swarmd.health.doctor.facts import Answered, Examined
from swarmd.lib.advice import Advice
from swarmd.model.node import Role
from swarmd.node.node import Node
from swarmd.wire.errors import (
    IS_LOCKED,
    IS_REMOVED,
    REMOVED_ADVICE,
    explain_expiry,
)
from swarmd.wire.swarm import Standing


def get_standing(runner: NodeRunner) -> Standing:
    """See `api.cluster.Cluster.standing`."""
    node = runner.node
    locked = runner.locked
    if locked is not None:
        return Standing(state="locked", error=IS_LOCKED, node_address=locked.host)
    if node is None:
        return Standing(state="inactive")
    identity = node.identity
    manager = node.manager
    is_manager = runner.is_manager
    state = "active" if is_manager or runner.is_ready else "pending"
    error = runner.error or explain_refusal(node) or node.explain_mixture()
    if error:
        state = "error"
    return Standing(
        state=state,
        is_manager=is_manager,
        has_log=manager is not None,
        is_leaderless=manager is not None and not manager.hears_leader(),
        lock=identity.lock,
        error=error,
        node_id=identity.node_id,
        node_address=identity.host,
        managers=identity.managers,
        warnings=_list_warnings(node),
        crashing=runner.ports.crashing(),
    )


def _list_warnings(node: Node) -> tuple[str, ...]:
    if problem := node.advertised_port.problem:
        return (f"WARNING: this node is not reached: {problem}", *node.planes.warnings)
    return node.planes.warnings


async def examine(runner: NodeRunner, *, is_local: bool) -> Sequence[Answered]:
    """See `api.extensions.doctor.Examination`."""
    node = runner.node
    ports = runner.ports
    settings = runner.settings
    if node is None:
        servers = settings.upstreams().servers
        host = await collect_facts(ports.engine, ports.kernel, settings.state_dir, servers)
        examined = Examined(host=host)
    elif explain_refusal(node):
        # Other nodes refuse this one, so every probe would blame the network.
        examined = await node.checker.examine(())
    elif node.manager is None:
        examined = await node.checker.examine_worker()
    elif is_local:
        examined = await node.checker.examine(())
    elif node.manager.raft.hears_leader:
        return await node.checker.examine_all(node.manager.store.view())
    else:
        return await node.checker.examine_leaderless(
            node.manager.store.view(), settings.facts.hostname
        )
    node_id = "" if node is None else node.identity.node_id
    return [
        Answered(
            node_id=node_id,
            hostname=settings.facts.hostname,
            examined=examined,
            is_locked=runner.locked is not None,
        )
    ]


def advise_on_refusal(node: Node) -> Advice | None:
    """Say why the other nodes refuse this one and what to do, or return None if they do not."""
    if node.agent.is_removed:
        return REMOVED_ADVICE
    if not node.renewal.has_expired:
        return None
    return explain_expiry(node.identity.node_id, is_manager=node.identity.role is Role.MANAGER)


def explain_refusal(node: Node) -> str:
    """Return a message about why the other nodes refuse this one, or "" if they do not."""
    if node.agent.is_removed:
        return IS_REMOVED
    return str(advise_on_refusal(node) or "")
