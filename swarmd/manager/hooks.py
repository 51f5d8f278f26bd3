"""The callbacks through which a node, its role watcher and its manager call their owners."""

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from swarmd.dispatcher.down_checks import Witness
from swarmd.health.writer_faults import CollectWriters
from swarmd.images.sources import EnsureOn, FindCopy, OfferOn, PullOn
from swarmd.manager.announce_leader import Announce
from swarmd.manager.join_tunnels import Meet
from swarmd.model.assignment import ManagerAddress
from swarmd.net.serve import Handler
from swarmd.ports import Credentials
from swarmd.raft.interface import Believes
from swarmd.routes.samples import ProxyCalls, ReadSamples
from swarmd.store.store import Store
from swarmd.usage.collector import CollectUsage
from swarmd.volumes.report import VolumeReports
from swarmd.volumes.take_over.calls import TakeOverCalls


class ApiHooks(msgspec.Struct, frozen=True, kw_only=True):
    """What a node calls in the API."""

    #: called with the new store whenever the node becomes a manager
    on_store: Callable[[Store], None]
    #: answers a request that another manager forwards
    forward: Handler
    #: answers a request that another node passes on from its Docker socket for tasks
    discover: Handler


class NodeHooks(msgspec.Struct, frozen=True, kw_only=True):
    """What `Node` calls in the daemon."""

    api: ApiHooks
    #: called with each message of the leader's session
    on_session: Callable[[], None]
    #: called when the node's role, the leader or the applied index has changed
    on_change: Callable[[], None]


class RoleWatcherHooks(msgspec.Struct, frozen=True, kw_only=True):
    """What `RoleWatcher` calls in its node."""

    witness: Witness
    #: tells whether a node is currently allowed to be a Raft member
    believes: Believes
    #: raises UnavailableError unless the manager at an address runs 0.6.0 or later
    check_manager: Callable[[str], Awaitable[None]]
    #: tells a node where the managers are
    announce: Announce
    meet: Meet
    usage: CollectUsage
    samples: ReadSamples
    pull_on: PullOn
    offer_on: OfferOn
    #: the leader's loop that keeps the images that no registry has on several nodes
    keep_built: Callable[[Store], Awaitable[None]]
    #: renews the certificate, to replace a key that was stored unencrypted
    renew_certificate: Callable[[], None]
    on_change: Callable[[], None]
    writers: CollectWriters | None = None
    proxies: ProxyCalls | None = None
    volumes: VolumeReports | None = None
    ensure_on: EnsureOn | None = None
    #: for moving Compose projects into and out of the swarm: the calls to the nodes, and
    #: `ApiHooks.forward`
    handovers: tuple[TakeOverCalls, Handler] | None = None
    find_copy: FindCopy | None = None


class ManagerHooks(msgspec.Struct, frozen=True, kw_only=True):
    """What `Manager` calls in `RoleWatcher` and in its node."""

    node: RoleWatcherHooks
    #: the node's current certificate and key
    credentials: Callable[[], Credentials]
    #: managers that the store may not show yet
    known_managers: Callable[[], Sequence[ManagerAddress]]
    #: called when the records show that the swarm was recovered or restored
    on_begun: Callable[[], Awaitable[None]]
