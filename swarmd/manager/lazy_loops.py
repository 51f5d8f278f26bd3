"""The leader's loops whose code is imported only when the swarm first uses their feature."""

from collections.abc import Awaitable, Callable, Iterator, Sequence

from swarmd.manager.hooks import RoleWatcherHooks
from swarmd.model.settings import FOLLOW_IMAGE
from swarmd.ports.bundle import Ports
from swarmd.stacks.branches import list_followed
from swarmd.store.apply import Touched, touches
from swarmd.store.entry import Kind
from swarmd.store.store import Store
from swarmd.store.view import Contact, View
from swarmd.volumes.report import VolumeReports
from swarmd.volumes.repository import location_of
lazy from swarmd.manager import _handovers
lazy from swarmd.manager.branch_following import follow_branches
lazy from swarmd.manager.following.loop import ImageFollower
lazy from swarmd.manager.following.pulls import Puller
lazy from swarmd.manager.stack_expiry import ExpiryLoop
lazy from swarmd.volumes.catalog import Catalog
lazy from swarmd.volumes.repository_watch import RepositoryWatch

_BRANCHES = "git branches"
_IMAGES = "followed images"
_EXPIRY = "stack expiry"
_HANDOVERS = "handovers"
_REPOSITORIES = "repository probes"


class LazyLoop:
    """Stands in for a loop whose code is not imported yet."""

    def __init__(self, run: Callable[[], Awaitable[None]]) -> None:
        self._run = run
        self.is_needed = False

    async def run(self) -> None:
        """Import the loop, and run it until cancelled."""
        await self._run()


def make_lazy_loops(
    store: Store,
    ports: Ports,
    contact: Contact,
    volumes: VolumeReports | None,
    node: RoleWatcherHooks | None = None,
) -> dict[str, LazyLoop]:
    """Return the loops of one leadership term, by name."""

    async def run_branches() -> None:
        await follow_branches(store, ports)

    async def run_images() -> None:
        puller = None
        if node and node.ensure_on:
            puller = Puller(store, ports.crypto, node.pull_on, node.ensure_on)
        await ImageFollower(store, ports, contact, puller).run()

    async def run_expiry() -> None:
        assert volumes is not None
        await ExpiryLoop(store, volumes, Catalog(ports)).run()

    async def run_handovers() -> None:
        assert node is not None
        assert node.handovers is not None
        await _handovers.run_handovers(store, ports, *node.handovers)

    async def run_repositories() -> None:
        await RepositoryWatch(store, ports).run()

    runs = {
        _BRANCHES: run_branches,
        _IMAGES: run_images,
        _EXPIRY: run_expiry,
        _HANDOVERS: run_handovers,
        _REPOSITORIES: run_repositories,
    }
    return {name: LazyLoop(run) for name, run in runs.items()}


def list_needed_loops(view: View, touched: Sequence[Touched] | None) -> Iterator[str]:
    """Yield the names of the loops that have work after these changes.

    If `touched` is None, all records count as changed.
    """
    if touches(touched, Kind.CLUSTER):
        if any(list_followed(view.cluster)):
            yield _BRANCHES
        if location_of(view):
            yield _REPOSITORIES
    if view.expiries():
        yield _EXPIRY
    if view.handovers():
        yield _HANDOVERS
    changed = [item.id for item in touched or () if item.kind is Kind.SERVICE]
    for service in map(view.service, view.services() if touched is None else changed):
        if service and (service.following or view.spec(service).labels.get(FOLLOW_IMAGE)):
            yield _IMAGES
