"""Names what occupies the host port that a task could not get."""

import re

from swarmd.dispatcher.scheduler.port_claims import find_tunnel_port, has_tunnel
from swarmd.model.features import PORT_CLAIMS_LEVEL
from swarmd.model.networking.floating import select_proxies
from swarmd.model.node import Node
from swarmd.model.routing.routes import HTTP_PORT, HTTPS_PORT, routes_of
from swarmd.model.task import Task
from swarmd.store.entry import level_of
from swarmd.store.view import View

#: Engines write "0.0.0.0:80: bind: …", "0.0.0.0:80/tcp: …" or "0.0.0.0:80:172.18.0.2:8080/tcp: …".
_PORT_IN_USE = re.compile(
    r"(?:listen (?:tcp|udp)[46]?|bind host port(?: for)?) "
    r"(?:\[[^\]]*\]|[0-9.]*):(\d+)\b\S* (?:bind: )?address already in use"
)


def describe_port_holder(view: View, task: Task) -> str:
    """Return the cause and its remedy; empty unless the task failed for a port that was in use."""
    match = _PORT_IN_USE.search(task.status.err)
    node = view.node(task.node_id)
    if match is None or node is None:
        return ""
    port = int(match[1])
    published = (config for config in view.spec_of(task).ports if not config.is_ingress)
    protocols = {config.protocol for config in published if config.published_port == port}
    if not protocols:  # the port is not published, so the error came from the task's own process
        return ""
    if "udp" in protocols and port == find_tunnel_port(node) and has_tunnel(view, node):
        return (
            "The node's tunnel for encrypted traffic has that port: publish another one, or start "
            "`swarmd daemon` there with another --encrypted-port"
        )
    if "tcp" in protocols and port in (HTTP_PORT, HTTPS_PORT) and _has_older_proxy(view, node):
        return (
            "The proxy of the swarm's routes may have that port, which it leaves to services only "
            "from swarmd 0.6 on: upgrade the managers and that node, or run "
            f"`swarmd node update --label-add swarmd.proxy=no {node.id[:12]}`"
        )
    return f"Another program on that host has the port: `ss -lntup sport = :{port}` there names it"


def _has_older_proxy(view: View, node: Node) -> bool:
    if min(node.feature_level, level_of(view.cluster)) >= PORT_CLAIMS_LEVEL:
        return False
    has_routes = any(routes_of(view.spec(service)) for service in view.services().values())
    return has_routes and node in select_proxies(view.nodes().values())
