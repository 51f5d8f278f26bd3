"""Defines the journal that a node keeps on its disk for each take-over.

A *take-over* moves a Docker Compose project into the swarm.  The journal has all that is needed to
start Compose's containers again, after a failure or when the project is handed back to Compose.  It
is deleted then.
"""

from collections.abc import Iterable, Mapping

from swarmd.model.base import Record
from swarmd.model.storage.take_over import Order, Phase
from swarmd.ports import Timestamp
from swarmd.ports.compose import ComposeContainer


class Journal(Record, frozen=True, kw_only=True):
    """The saved state of a take-over."""

    order: Order
    phase: Phase = Phase.COPYING
    #: the containers as they were before the stop; empty until then
    containers: tuple[ComposeContainer, ...] = ()
    #: the request that recreates each network, by name
    networks: Mapping[str, bytes] = {}
    #: when each container was last started before the stop, by id
    last_starts: Mapping[str, str] = {}
    #: when Compose was stopped, by the host's clock; 0 if that is not known
    stopped_at: Timestamp = 0
    #: for each copied path, where its links led
    paths: Mapping[str, str] = {}
    #: whether Compose has started a container since the stop, even one that is gone by now
    has_run_again: bool = False

    def has_compose_run(self, containers: Iterable[ComposeContainer]) -> bool:
        """Return whether Compose may have written since the stop, given its present containers."""
        return self.has_run_again or any(
            container.has_run and self.has_changed(container) for container in containers
        )

    def find_original(self, container: ComposeContainer) -> ComposeContainer | None:
        """Return the container as it was recorded, even if a hand-back has created it again."""
        ids = (container.id, container.replaces)
        return next((original for original in self.containers if original.id in ids), None)

    def has_changed(self, container: ComposeContainer) -> bool:
        """Return whether Compose has created or started the container since the stop."""
        if container.replaces in self.last_starts:
            return container.has_run
        return self.last_starts.get(container.id) != container.started_at

    def was_taken(self, container: ComposeContainer) -> bool:
        """Return whether a service has taken the container's place."""
        return container.service in self.order.dependencies and not container.is_one_off
