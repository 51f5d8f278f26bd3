"""Turns what the leader learns from the agents' sessions into changes of the nodes' records.

Most public functions are named after an event, such as `registered`, `described`, `down` or `left`,
and return the changes that record it.  What a node says about itself is checked and limited first,
because every manager stores it.
"""

import ipaddress
import re
from collections.abc import Callable, Sequence

import msgspec

from swarmd.dispatcher.sessions import Cause
from swarmd.dispatcher.statuses import accepted
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import int64_or_zero
from swarmd.lib.printable import one_line
from swarmd.model.assignment import SessionRequest
from swarmd.model.ids import NodeID
from swarmd.model.names import LEFT_MESSAGE
from swarmd.model.networking.devices import WIREGUARD_KEY
from swarmd.model.node import (
    MAX_REMOTE_VOLUMES,
    MOST_OTHER_ADDRESSES,
    Node,
    NodeDescription,
    NodeState,
    Resources,
    Role,
    TLSInfo,
)
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode
from swarmd.store.marks import ENGINELESS, with_tunnel_key
from swarmd.store.record_gaps import forgotten_changes
from swarmd.store.view import View

#: The status message of a node whose daemon lives but whose engine does not answer.  The node gets
#: no tasks, and is marked DOWN after `ENGINE_GRACE`.
ENGINE_AWAY = "engine not reachable"
#: The length limit of a fully qualified domain name.
MOST_HOSTNAME_CHARS = 255
_MAX_VERSION_CHARS = 64
#: Enough for hundreds of labels, plugins and host networks.
MOST_DESCRIPTION_BYTES = 256 * 1024
_BASE64 = re.compile(r"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")
_PORTS = range(1 << 16)
#: How long a node's engine may be unreachable before its tasks move.
ENGINE_GRACE = 30 * SECOND


def without_engine(view: View, now: Timestamp) -> Sequence[NodeID]:
    """Return the nodes that are not DOWN yet, but whose engine has been away for `ENGINE_GRACE`."""
    nodes = view.nodes_marked(ENGINELESS)
    return [node.id for node in nodes if now - node.status.since >= ENGINE_GRACE]


def check_description(size_bytes: int) -> None:
    """Raise InvalidArgumentError if a node's description is too large for every manager to store."""
    if size_bytes > MOST_DESCRIPTION_BYTES:
        raise InvalidArgumentError(
            f"the node's description has {size_bytes} bytes, the limit is "
            f"{MOST_DESCRIPTION_BYTES}: shorten its engine's labels"
        )


def registered(
    view: View, node_id: NodeID, request: SessionRequest, host: str, now: Timestamp
) -> Sequence[Change]:
    """Return the changes that record what a node reports when its session begins."""
    node = view.node(node_id)
    if node is None:
        return ()
    old_status = node.status
    # An engine's grace period counts from its outage, not from the node's latest registration.
    is_unchanged = (
        old_status.state is NodeState.READY
        and old_status.engine_reachable == request.engine_reachable
    )
    status = msgspec.structs.replace(
        old_status,
        state=NodeState.READY,
        message="",
        addr=host or old_status.addr,
        engine_reachable=request.engine_reachable,
        since=old_status.since if is_unchanged else now,
        is_host_up=False,
    )
    _check_data_path(view, node, request.description, status.addr)
    description = _sanitize_description(view, node, request.description, status.addr)
    interrupted_tasks = accepted(view, node_id, request.interrupted)
    return [*interrupted_tasks, *_update_node(node, status=status, description=description)]


def described(view: View, node_id: NodeID, description: NodeDescription) -> Sequence[Change]:
    """Return the changes that record a node's new description."""
    node = view.node(node_id)
    if node is None:
        return ()
    _check_data_path(view, node, description, node.status.addr)
    return _update_node(
        node, description=_sanitize_description(view, node, description, node.status.addr)
    )


def _check_data_path(view: View, node: Node, description: NodeDescription, host: str) -> None:
    """Raise InvalidArgumentError for a new data path address inside an overlay network.

    All other nodes would refuse to set up that network.  `host` is the address that the node's
    connection comes from.  The node evidently has that address, so it is always accepted.
    """
    address = _normalize(ipaddress.ip_address, description.data_path_address)
    recorded_address = node.description.data_path_address if node.description else ""
    if address in ("", host, recorded_address):
        return
    for network in view.networks().values():
        configs = network.used or network.spec.ipam_configs  # it may not be allocated yet
        subnets = (*network.bridge_subnets, *(config.subnet for config in configs if config.subnet))
        if network.spec.is_node_local:
            continue
        for subnet in subnets:
            if ipaddress.ip_address(address) in ipaddress.ip_network(subnet):
                raise InvalidArgumentError(
                    f"the data path address {address} is inside network {network.spec.name} "
                    f"({subnet}): join with another --data-path-addr, or create that network with "
                    "another subnet"
                )


def _sanitize_description(
    view: View, node: Node, description: NodeDescription, host: str
) -> NodeDescription:
    """Normalize a node's addresses, drop invalid values, and limit its name to one line.

    An invalid address would make the allocation fail.  The data path address and the tunnel's key
    become part of commands on other nodes.  Docker's clients refuse the whole list of nodes if they
    cannot decode one value.  In messages, backticks would make a part of the name look like advice.
    """
    pooled_volumes = description.pooled_volumes
    if pooled_volumes is None and node.description:
        pooled_volumes = node.description.pooled_volumes
    others = description.other_addresses[:MOST_OTHER_ADDRESSES]
    other_addresses = (_normalize(ipaddress.ip_address, address) for address in others)
    subnets = (_normalize(ipaddress.ip_network, subnet) for subnet in description.subnets)
    return msgspec.structs.replace(
        description,
        hostname=one_line(description.hostname).replace("`", "'")[:MOST_HOSTNAME_CHARS],
        swarmd_version=one_line(description.swarmd_version)[:_MAX_VERSION_CHARS],
        resources=_sanitize_resources(description.resources),
        tls_info=_sanitize_tls_info(description.tls_info),
        data_path_address=_normalize(ipaddress.ip_address, description.data_path_address),
        subnets=tuple(filter(None, subnets)),
        tunnel_key=_sanitize_tunnel_key(view, node, description.tunnel_key, host),
        tunnel_port=description.tunnel_port if description.tunnel_port in _PORTS else 0,
        port=description.port if description.port in _PORTS else 0,
        other_addresses=tuple(filter(None, other_addresses)),
        homes=forgotten_changes(view, node, description.homes),
        pooled_volumes=pooled_volumes,
        remote_volumes=description.remote_volumes[:MAX_REMOTE_VOLUMES],
    )


def _sanitize_resources(reported: Resources) -> Resources:
    """Drop the amounts that do not fit into Go's int64."""
    return Resources(
        nano_cpus=int64_or_zero(reported.nano_cpus),
        memory_bytes=int64_or_zero(reported.memory_bytes),
        generic_resources=tuple(
            resource
            for resource in reported.generic_resources
            if (count := resource.discrete_resource_spec) is None
            or int64_or_zero(count.value) == count.value
        ),
    )


def _sanitize_tls_info(reported: TLSInfo | None) -> TLSInfo | None:
    """Return the TLS info if its issuer fields are valid base64, else None."""
    texts = (reported.cert_issuer_subject, reported.cert_issuer_public_key) if reported else ()
    return reported if all(map(_BASE64.fullmatch, texts)) else None


def _sanitize_tunnel_key(view: View, node: Node, text: str, host: str) -> str:
    """Return the key, or an empty string if it is invalid or belongs to another node.

    If two nodes shared a key, one would get the traffic of both.  However, a host that lost its
    state and joined again may keep the key of its former node.
    """
    if not WIREGUARD_KEY.fullmatch(text):
        return ""
    if node.description is not None and text == node.description.tunnel_key:
        return text
    is_taken = any(
        other.status.state is not NodeState.DOWN or other.status.addr != host
        for other in view.nodes_marked(with_tunnel_key(text))
    )
    return "" if is_taken else text


def _normalize(parse: Callable[[str], object], text: str) -> str:
    """Return the canonical form of an address or subnet, or "" if it is invalid or has a zone.

    A zone can be any text, and has a meaning on one host only.
    """
    if "%" in text:
        return ""
    try:
        return str(parse(text))
    except ValueError:
        return ""


def engine_health(
    view: View, node_id: NodeID, is_reachable: bool, now: Timestamp
) -> Sequence[Change]:
    """Return the changes that record whether a node's engine answers.

    A node whose engine does not answer gets no new tasks.
    """
    node = view.node(node_id)
    if node is None:
        return ()
    status = msgspec.structs.replace(
        node.status,
        engine_reachable=is_reachable,
        state=NodeState.READY if is_reachable else node.status.state,
        message="" if is_reachable else ENGINE_AWAY,
        since=now,
        is_host_up=node.status.is_host_up and not is_reachable,
    )
    return _update_node(node, status=status)


def down(
    view: View, node_id: NodeID, message: str, now: Timestamp, *, is_host_up: bool = False
) -> Sequence[Change]:
    """Return the changes that mark a node DOWN, so that its tasks are replaced elsewhere."""
    node = view.node(node_id)
    if node is None or node.status.state is NodeState.DOWN:
        return ()
    status = msgspec.structs.replace(
        node.status,
        state=NodeState.DOWN,
        message=message,
        since=now,
        is_host_up=is_host_up,
    )
    return _update_node(node, status=status)


def record_silent_host(view: View, checked: Node) -> Sequence[Change]:
    """Return the changes which record that the host of a down node has fallen silent.

    There are none if the node's status has changed since the check.
    """
    node = view.node(checked.id)
    if node is None or node.status != checked.status:
        return ()
    status = msgspec.structs.replace(node.status, message=Cause.DEAD.value, is_host_up=False)
    return _update_node(node, status=status)


def left(view: View, node_id: NodeID, now: Timestamp) -> Sequence[Change]:
    """Return the changes for a node that has left the swarm.

    Until `node rm`, it stays in the list as a worker that is DOWN and no member of Raft.
    """
    node = view.node(node_id)
    if node is None:
        return ()
    status = msgspec.structs.replace(
        node.status,
        state=NodeState.DOWN,
        message=LEFT_MESSAGE,
        since=now,
        has_left=True,
        is_host_up=False,
    )
    spec = msgspec.structs.replace(node.spec, role=Role.WORKER)
    return _update_node(node, status=status, spec=spec, role=Role.WORKER, member=None)


def _update_node(node: Node, **fields: object) -> Sequence[Change]:
    changed = msgspec.structs.replace(node, **fields)
    return () if changed == node else (PutNode(record=changed),)
