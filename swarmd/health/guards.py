"""Finds routes whose guard (an access restriction, such as a login) clients can bypass.  Pure."""

from collections.abc import Iterator

from swarmd.health.problem import Problem, Topic
from swarmd.model.routing.route_guards import list_guard_gaps
from swarmd.model.service import Service
from swarmd.store.view import View


def find_guard_gaps(view: View, service: Service) -> Iterator[Problem]:
    """Yield at most one warning for the service, which names its first gap."""
    if gaps := list_guard_gaps(view.spec(service)):
        yield Problem(
            key=f"guard/{service.id}",
            topic=Topic.ROUTE,
            title=f"clients reach {service.name} without its guard",
            cause=gaps[0],
            command=f"swarmd service inspect --pretty {service.name}",
        )
