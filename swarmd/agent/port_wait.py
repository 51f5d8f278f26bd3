"""Decides which ports a task without a health check waits for, and records the result.

The task stays STARTING until one of the ports answers and the others have had a short time to
follow, or until `swarmd.port-wait` has passed.  The leader decides whether a closed port is a
failure.
"""

import msgspec

from swarmd.agent.local import Local
from swarmd.lib.golang import duration_text
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.rollout import PORT_WAIT
from swarmd.model.routing.routes import routes_of
from swarmd.model.settings import value
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import PortState

#: Only this many of a task's ports are probed, since a published range can be large.
_MAX_PORTS = 16


def list_awaited_ports(local: Local) -> tuple[int, ...]:
    """Return the ports that the task still waits for: none if it has a check, or one answered."""
    has_check = options_of(local.spec).ready or (local.container and local.container.health)
    if has_check or local.memory.port_state in (PortState.OPEN, PortState.LATE):
        return ()
    return list_probed_ports(local.spec)


def list_probed_ports(spec: ServiceSpec) -> tuple[int, ...]:
    """Return the ports to probe: those of the service's routes, or else its published TCP ports."""
    if not value(spec.labels, PORT_WAIT) or spec.runs_to_completion:
        return ()
    routed = {route.port for route in routes_of(spec) if route.port}
    published = {port.target_port for port in spec.ports if port.protocol in ("", "tcp")}
    return tuple(sorted(routed or published)[:_MAX_PORTS])


def awaits_port(local: Local) -> bool:
    """Return whether the task is still waiting for one of its ports to answer."""
    return local.memory.port_state is None and bool(list_awaited_ports(local))


def describe_closed_port(local: Local) -> str:
    """Return the task's error if the wait for its ports timed out, or else ""."""
    if local.memory.port_state is not PortState.CLOSED:
        return ""
    ports = " or ".join(map(str, list_awaited_ports(local)))
    limit = duration_text(value(local.spec.labels, PORT_WAIT))
    return f"did not answer on port {ports} within {limit}"


def record_port(local: Local, *, is_open: bool) -> Local:
    """Record that the task's port has answered, or that the wait has timed out."""
    if not is_open:
        port_state = PortState.CLOSED
    elif local.memory.port_state:  # the wait has timed out before
        port_state = PortState.LATE
    else:
        port_state = PortState.OPEN
    memory = msgspec.structs.replace(local.memory, port_state=port_state)
    return msgspec.structs.replace(local, memory=memory)
