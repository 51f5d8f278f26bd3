"""Services that follow a tag or a branch, while good and broken releases are pushed."""

import contextlib
import json
from random import Random

from swarmd.errors import InvalidArgumentError, NotFoundError, SwarmError
from swarmd.model.service import Service
from swarmd.model.settings import FOLLOW_IMAGE, FOLLOW_IMAGE_ACTION
from swarmd.model.spec import SECOND
from swarmd.ports.registries import RegistryError
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import BROKEN_DIGEST
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.repository import SERVICE, STACK, Repository
from swarmd.sim.world import World
from swarmd.store.view import View

#: Virtual seconds of faults.  A schedule comes due at most once a minute.
FOLLOWERS_S = 200.0
_TAG = "app:1"
_ACTIONS = {"web": "update", "worker": "update", "watcher": "notify"}
_BRANCH = {"URL": "https://git.test/shop", "Branch": "main", "Interval": 3 * SECOND}


class Followers:
    """The publisher of the image, its registry, and the users of the services."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._chance = Random(f"followers {world.seed}")
        self._first_digest = world.registry.push(_TAG)
        self.branch = Repository(world, client)
        self._is_followed = False

    async def once(self) -> None:
        """Push an image or a commit, break or repair the registry, or send one request."""
        registry = self._world.registry
        chance = self._chance
        roll = chance.random()
        if roll < 0.015:
            registry.push(_TAG, is_broken=chance.random() < 0.5)
        elif roll < 0.025 and not registry.lookup_error:
            registry.lookup_error = RegistryError("it is busy", chance.choice((None, 5)))
            self._world.loop.call_later(10, setattr, registry, "lookup_error", None)
        elif roll < 0.3:
            try:
                await self._use(chance.choice(list(_ACTIONS)))
            except InvalidArgumentError as error:
                self._world.violate(f"a valid spec was refused: {error}")
            except (SwarmError, UnansweredError) as error:
                self._world.trace("refused", type(error).__name__, str(error))
        elif roll < 0.32:
            self.branch.push(chance.choice(("app", "app", "broken")))
        elif roll < (0.33 if self._is_followed else 0.5):
            with contextlib.suppress(SwarmError, UnansweredError):
                await self._steer_branch()

    async def _steer_branch(self) -> None:
        write = self._client.write
        if self._is_followed:
            self._is_followed = False
            await write("branch_suspend", "POST", STACK)
            await write("branch_resume", "POST", STACK)
        else:
            body = json.dumps({"Spec": _BRANCH, "Grants": ["managers"]}).encode()
            await write("branch_follow", "POST", STACK, body)
        self._is_followed = True

    async def _use(self, name: str) -> None:
        write = self._client.write
        spec = self._build_spec(name)
        try:
            version = await self._client.version("service_inspect", name)
        except NotFoundError:
            await write("service_create", "POST", "", spec)
            return
        if name == "worker" and self._chance.random() < 0.1:
            await write("service_update", "POST", name, spec, version=version, rollback="previous")

    def _build_spec(self, name: str) -> bytes:
        spec = {
            "Name": name,
            "Labels": {FOLLOW_IMAGE: "* * * * *", FOLLOW_IMAGE_ACTION: _ACTIONS[name]},
            "TaskTemplate": {"ContainerSpec": {"Image": f"{_TAG}@{self._first_digest}"}},
            "Mode": {"Replicated": {"Replicas": 2}},
            "UpdateConfig": {
                "Parallelism": 1,
                "Order": self._chance.choice(("start-first", "stop-first")),
                "FailureAction": self._chance.choice(("rollback", "pause")),
            },
            "RollbackConfig": {"FailureAction": "continue"},
        }
        return json.dumps(spec).encode()


class FollowerChecks:
    """Checks that the leader gives a service each image at most once, and finally tries the newest."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: The service name and image digest of each version so far.
        self._deployed: set[tuple[str, str]] = set()
        world.on_newer.append(self._check)

    def _check(self, before: View | None, view: View, _touched: object) -> None:
        for stored in view.all_specs():
            if before and before.stored_spec(stored.service_id, stored.version):
                continue
            name = stored.spec.name
            digest = stored.image_digest
            if name == SERVICE:
                continue
            if (name, digest) in self._deployed:
                self._world.violate(f"{name} was updated to {digest} twice")
            if stored.version > 1 and _ACTIONS[name] == "notify":
                self._world.violate(f"{name} was updated, though it only notifies")
            self._deployed.add((name, digest))

    def unsettled(self, view: View) -> str:
        """Describe a service that has not caught up; empty if all have."""
        services = (service for service in view.services().values() if service.name != SERVICE)
        problems = (self._describe_lag(view, service) for service in services)
        return next(filter(None, problems), "")

    def _describe_lag(self, view: View, service: Service) -> str:
        name = service.name
        state = service.following
        current = view.current(service)
        latest = self._world.registry.tags[_TAG]
        if state is None or state.latest != latest or state.problem or state.is_watched:
            return f"{name} has not finished with {latest}: {state}"
        if name == "web" and current.is_untried and BROKEN_DIGEST in current.image_digest:
            return f"{name} keeps a broken image"
        if name == "web" and (name, latest) not in self._deployed and not state.is_held:
            return f"{name} has not tried {latest}: {state}"
        return ""
