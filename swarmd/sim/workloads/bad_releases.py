"""Ordinary updates of a routed service under steady load.  Some releases run, but fail all requests.

It runs beside the canaries, with `--canaries --routes`.
"""

import json
from random import Random

from swarmd.errors import NotFoundError
from swarmd.model.deployment.rollout import ANSWER_CHECK, CheckMode
from swarmd.model.routing.routes import ROUTE
from swarmd.model.service import CheckState
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import World
from swarmd.store.view import View

_NAME = "site"
#: The requests that each task gets through each node, in each second.
_REQUESTS = 2


def _get_status(spec: ServiceSpec) -> int:
    """Return the HTTP status with which the spec's tasks answer. Its tag is `RELEASE-STATUS`."""
    return int(spec.image.rpartition("-")[2])


class BadReleases:
    """A user who releases and scales the service, and its visitors."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._chance = chance = Random(f"bad releases {world.seed}")
        self._view: View | None = None
        self._release = 0
        self._status = 200
        self._replicas = 2
        self._next_at = 0.0
        self._mode = chance.choice((CheckMode.ENFORCE, CheckMode.ENFORCE, CheckMode.REPORT))
        self._has_data = chance.random() < 0.4
        world.on_newer.append(self._follow)

    def _follow(self, _before: View | None, view: View, _touched: object) -> None:
        self._view = view

    def _visit(self) -> None:
        self._world.loop.call_later(1, self._visit)
        if (view := self._view) is None or (service := view.service_named(_NAME)) is None:
            return
        statuses = {
            address: _get_status(view.spec_of(task))
            for task in view.tasks_of(service.id).values()
            if task.is_wanted and task.is_running
            for attachment in task.attachments
            for address in attachment.addresses
        }
        for proxy in (machine.host.proxy for machine in self._world.machines):
            for address in filter(statuses.get, proxy.servers.get(service.id, ())):
                proxy.serve(
                    service.id,
                    address,
                    count=_REQUESTS,
                    errors=_REQUESTS if statuses[address] == 500 else 0,
                    client_errors=_REQUESTS if statuses[address] == 404 else 0,
                    speed=0,
                )

    async def once(self) -> None:
        """Change the service, if it is time.  Raises SwarmError or UnansweredError."""
        if self._world.loop.now < self._next_at:
            return
        if not self._next_at:
            self._visit()
        self._next_at = self._world.loop.now + self._chance.uniform(10, 35)
        try:
            found = await self._client.read("service_inspect", _NAME)
        except NotFoundError:
            await self._client.write("service_create", "POST", "", self._build_spec())
            return
        if self._chance.random() < 0.25:
            self._replicas = self._replicas % 3 + 1
        else:
            self._release = self._release + 1
            self._status = self._chance.choice((200, 404, 500))
        spec = self._build_spec()
        version = str(found.version["Index"])
        await self._client.write("service_update", "POST", found.id, spec, version=version)

    def _build_spec(self) -> bytes:
        container = {
            "Image": f"busybox:{self._release}-{self._status}",
            "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]
            if self._has_data
            else [],
        }
        spec = {
            "Name": _NAME,
            "Labels": {ROUTE: "site.test:80", ANSWER_CHECK: self._mode},
            "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {"Delay": 500_000_000}},
            "Mode": {"Replicated": {"Replicas": self._replicas}},
            "UpdateConfig": {
                "Parallelism": 1,
                "Order": self._chance.choice(("start-first", "stop-first")),
                "FailureAction": self._chance.choice(("rollback", "rollback", "pause")),
            },
        }
        return json.dumps(spec).encode()


def find_wrong_verdict(before: View, view: View) -> str:
    """Describe a verdict that a release has not earned, or that endangers its data, or return ""."""
    if (service := view.service_named(_NAME)) is None:
        return ""
    for stored in view.specs_of(service.id).values():
        former = before.stored_spec(service.id, stored.version)
        if stored.answers_failed_at and _get_status(stored.spec) == 200:
            return f"the good release {stored.spec.image} has failed: {stored.answers}"
        if stored.proven_at and former and former.check_state is CheckState.FAILED:
            return f"the bad release {stored.spec.image} has become the last good version"
    spec = view.spec(service)
    status = service.update_status
    if status and status.failure and status.failure.has_bad_answers:
        if spec.labels[ANSWER_CHECK] == CheckMode.REPORT:
            return f"{_NAME} has met its failure action without asking for that"
        if service.was_rolled_back and list_data_mounts(spec):
            return f"{spec.image} is back on data that a later image has run on"
    return ""


def find_open_verdict(view: View) -> str:
    """Explain why the last release has not finished, or return "" if it has."""
    service = view.service_named(_NAME)
    if service is None or not any(task.is_ready for task in view.tasks_of(service.id).values()):
        return ""
    status = service.update_status
    is_open = status and status.state.is_under_way
    return f"the update of {_NAME} hangs: {view.current(service).answers}" if is_open else ""
