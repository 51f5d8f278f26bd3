"""Names what occupies the host port that a task could not get."""

import re

from swarmd.dispatcher.scheduler.port_claims import find_tunnel_port, has_tunnel
from swarmd.model.task import Task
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
    return f"Another program on that host has the port: `ss -lntup sport = :{port}` there names it"
