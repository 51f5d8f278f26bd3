"""Bundles the handlers for all kinds of cluster objects, for the daemon's routes."""

from collections.abc import Callable, Collection, Mapping
from functools import partial

from swarmd.api import routes
from swarmd.api.cluster import Call, CallHandler, Cluster
from swarmd.api.docker import logs, networks, nodes, services, swarm, tasks
from swarmd.api.docker.events import EventLog
from swarmd.api.docker.log_relay import relay_logs
from swarmd.api.docker.networks import ForwardedNetworks
from swarmd.api.docker.payloads import Payloads
from swarmd.api.docker.swarm_settings import Settings
from swarmd.api.extensions import (
    _backup_keys,
    _chosen_copy,
    _homes,
    _protection,
    explain,
    history,
    job_runs,
    leadership,
    log_search,
    operations,
    problems,
    quotas,
    rebalance,
    stacks,
    state_index,
    steering,
    tokens,
    users,
    whatif,
)
from swarmd.api.extensions._arrival import ArrivalHandlers
from swarmd.api.extensions._deploy import deploy
from swarmd.api.extensions._handovers import HandoverHandlers
from swarmd.api.extensions.expiries import ExpiryHandlers
from swarmd.api.extensions.logins import Logins
from swarmd.api.extensions.plan import Planning
from swarmd.api.extensions.projects import inspect_project
from swarmd.api.extensions.receivers import Receivers
from swarmd.api.extensions.reveal import reveal_secret
from swarmd.api.extensions.saved_plans import SavedPlans
from swarmd.api.extensions.time_reset import TimeResets
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.leader import ALONE, Forwarder, Leadership
from swarmd.api.message import Handler, Response
from swarmd.ports import Crypto
from swarmd.routes.samples import ProxyCalls
from swarmd.store.entry import Kind
from swarmd.volumes.take_over.calls import TakeOverCalls
lazy from swarmd.api.extensions import branches


async def _answer_branch(name: str, call: Call) -> Response:
    return await branches.HANDLERS[name](call)


#: The handlers that run on the leader and need nothing but the `Call`, by route name.
_ROUTED: Mapping[str, CallHandler] = {
    **nodes.HANDLERS,
    **services.HANDLERS,
    **tasks.HANDLERS,
    **logs.HANDLERS,
    **log_search.HANDLERS,
    **explain.HANDLERS,
    **rebalance.HANDLERS,
    **job_runs.HANDLERS,
    **steering.HANDLERS,
    **operations.HANDLERS,
    **history.HANDLERS,
    **problems.HANDLERS,
    **state_index.HANDLERS,
    **users.HANDLERS,
    **tokens.HANDLERS,
    **{
        name: partial(_answer_branch, name) for name in routes.BY_NAME if name.startswith("branch_")
    },
    **stacks.HANDLERS,
    "stack_project": inspect_project,
    **_protection.HANDLERS,
    **quotas.HANDLERS,
}


class ClusterHandlers:
    """The handlers for all kinds of cluster objects, bundled for the daemon.

    Attributes:
        forwarder: its `serve` answers the followers' forwarded requests.
        networks: the cluster's part of `MergedNetworks`.
        events: the log of the cluster's events.  The daemon tells it which store to follow.
    """

    def __init__(  # noqa: PLR0913 - the parts of the daemon
        self,
        cluster: Cluster,
        leading: Leadership,
        crypto: Crypto,
        get_calls: Callable[[], ProxyCalls] | None = None,
        events: EventLog | None = None,
        volumes: VolumeHandlers | None = None,
        *,
        depart: swarm.Depart | None = None,
        get_take_overs: Callable[[], TakeOverCalls] | None = None,
    ) -> None:
        payloads = {
            **Payloads(Kind.SECRET, crypto).handlers(),
            **Payloads(Kind.CONFIG, crypto).handlers(),
        }
        # The handlers that a dry run may call.
        planned = {**nodes.HANDLERS, **services.HANDLERS, **payloads, **networks.PLANNED}
        planning = Planning({**planned, **nodes.PLANNED, **job_runs.HANDLERS, **steering.HANDLERS})
        self._routed: dict[str, CallHandler] = {
            **_ROUTED,
            **Settings(crypto, get_calls).handlers(),
            **Logins(crypto).handlers(),
            **Receivers(crypto).handlers(),
            **ExpiryHandlers(volumes).handlers(),
            **HandoverHandlers(crypto, get_take_overs).handlers(),
            **ArrivalHandlers(crypto).handlers(),
            **TimeResets(crypto).handlers(),
            **_backup_keys.make_handlers(crypto),
            **payloads,
            "loss_return": partial(_chosen_copy.choose_copy, volumes),
            "stack_homes": partial(_homes.answer_home_query, volumes),
            "secret_reveal": partial(reveal_secret, crypto),
            **planning.handlers(),
            **whatif.Forecasting(planning).handlers(),
            **SavedPlans(planning, crypto).handlers(),
            "stack_deploy": partial(deploy, planning),
        }
        parts = {**self._routed, **networks.HANDLERS, **leadership.HANDLERS}
        self.forwarder = Forwarder(cluster, leading, parts)
        self._membership = swarm.SwarmHandlers(
            cluster, self.forwarder.handlers()["swarm_update"], depart
        )
        self._leadership = leadership.LeadershipHandler(cluster, self.forwarder)
        self._versions = nodes.versions(cluster)
        self.networks = ForwardedNetworks(self.forwarder, cluster.networks_here)
        self.events = EventLog() if events is None else events

    @property
    def forwarded(self) -> Collection[str]:
        """The routes that only the leader answers."""
        return self._routed.keys() - ALONE

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers for the routes that swarmd answers without the engine, by name."""
        forwarded = self.forwarder.handlers()
        return {
            **{name: forwarded[name] for name in self._routed},
            **{name: partial(relay_logs, forwarded[name]) for name in logs.HANDLERS},
            **self._membership.handlers(),
            **self._leadership.handlers(),
            **self._versions,
        }
