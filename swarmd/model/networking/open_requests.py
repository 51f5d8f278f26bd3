"""How long a task's stop signal waits for the open requests of its routes."""

from swarmd.defaults import STOP_GRACE
from swarmd.model.routing.routes import routes_of
from swarmd.model.spec import SECOND, ServiceSpec

#: A long poll uses the whole wait, during which the task takes no new requests.
_MAX_WAIT = 30 * SECOND
#: After `node vacate`, the task's replacement and the host's reboot wait too.
_MAX_HURRIED_WAIT = 4 * SECOND


def request_limit(spec: ServiceSpec, *, is_hurried: bool = False) -> int:
    """Nanoseconds; 0 without routes.  The grace period begins afterwards."""
    container = spec.task_template.container_spec
    if container is None or not routes_of(spec):
        return 0
    grace = STOP_GRACE if container.stop_grace_period is None else container.stop_grace_period
    return min(grace, _MAX_HURRIED_WAIT if is_hurried else _MAX_WAIT)
