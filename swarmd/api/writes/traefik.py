"""Turns the reading of Traefik's labels on or off, by an update of each service that has them."""

from collections.abc import Sequence

from swarmd.api.writes import service as decide_service
from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.routing.routes import reads_traefik, with_traefik
from swarmd.ports import Timestamp
from swarmd.stacks.content import forked
from swarmd.store.entry import Change, PutCluster
from swarmd.store.view import View


def with_services(view: View, put: PutCluster, now: Timestamp) -> Sequence[Change]:
    """Return the swarm's change together with the updates of services that it needs.

    If one update is refused, the whole write is refused.
    """
    changes: list[Change] = [put]
    if reads_traefik(put.record) == reads_traefik(view.cluster):
        return changes
    after = forked(view, changes, now)
    for service in view.services().values():
        spec = view.spec(service)
        if with_traefik(spec, put.record) is spec:
            continue
        decide = decide_service.update(service.id, view.index, spec, "", auth_from="spec")
        try:
            update = decide(after, now)
        except SwarmError as error:
            raise PreconditionError(
                f"--traefik-labels cannot change, because of service {service.name}: {error}"
            ) from error
        changes += update
        after = forked(after, update, now)
    return changes
