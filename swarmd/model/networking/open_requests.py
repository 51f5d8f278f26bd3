"""How long a task's stop signal waits for the open requests of its routes."""

from swarmd.defaults import STOP_GRACE
from swarmd.model.routing.routes import routes_of
from swarmd.model.spec import SECOND, ServiceSpec

#: The longest wait.  A long poll uses all of it, and the task takes no new requests meanwhile.
_MAX_WAIT = 30 * SECOND
#: The shorter wait after `node vacate`, when the task's replacement and the host's reboot wait too.
_MAX_HURRIED_WAIT = 4 * SECOND


def request_limit(spec: ServiceSpec, *, is_hurried: bool = False) -> int:
    """Return the longest wait in nanoseconds, or 0 without routes.

    The stop's grace period begins after this wait.
    """
    container = spec.task_template.container_spec
    if container is None or not routes_of(spec):
        return 0
    grace = STOP_GRACE if container.stop_grace_period is None else container.stop_grace_period
    return min(grace, _MAX_HURRIED_WAIT if is_hurried else _MAX_WAIT)
