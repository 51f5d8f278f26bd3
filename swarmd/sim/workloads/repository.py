"""Simulates a followed git branch, and the follower process. Each commit consists of one image."""

import asyncio
import json

from swarmd.api.access.credentials import Credentials
from swarmd.errors import ProgramError, SwarmError
from swarmd.model.deployment.branch import CommitState, describe_commit
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.ports.follower import FollowerJob, FollowerResult
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import World
from swarmd.stacks.branches import list_followed
from swarmd.store.view import View

STACK = "shop"
SERVICE = "shop_web"


class Repository:
    """The Follower port of all daemons that start from now on."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._images: dict[str, str] = {}
        self._deployments = 0
        world.follower = self
        self.push("app")

    def push(self, image: str) -> None:
        """Add a commit with a new tag of this image."""
        self._head = f"{len(self._images):04}" * 10
        self._images[self._head] = f"{image}:v{len(self._images)}"

    async def run(self, job: FollowerJob, token_digest: str) -> FollowerResult:
        """See `Follower`.  It fails while the registry does."""
        await asyncio.sleep(0.3)
        try:
            if job.commit:
                await self._send(job.commit, token_digest)
        except (SwarmError, UnansweredError) as error:
            raise ProgramError(f"the follower failed: {error}") from error
        return FollowerResult(commit=job.commit or self._head)

    async def _send(self, commit: str, digest: str) -> None:
        leaders = [
            machine.daemon
            for machine in self._world.live()
            if machine.manager and machine.manager.is_leader()
        ]
        if self._world.registry.lookup_error or not (leader := next(iter(leaders), None)):
            raise UnansweredError("no image, or no leader")
        caller = Credentials().find(leader.view().cluster, digest, leader.now())[1]
        old = leader.view().service_named(SERVICE)
        write = self._client.write_as
        self._deployments += 1
        terms = f"{self._deployments}; message={describe_commit(commit)}" + (
            "; atomic" if old else ""
        )
        task = {"ContainerSpec": {"Image": self._images[commit]}}
        spec = {"Name": SERVICE, "Labels": {NAMESPACE_LABEL: STACK}, "TaskTemplate": task}
        for handler, name, body in (
            ("service_update" if old else "service_create", SERVICE, spec),
            ("stack_report", STACK, {"Files": [{"Name": "compose.yaml", "Text": ""}]}),
        ):
            data = json.dumps(body).encode()
            version = str(old.meta.version if old else 0)
            await write(caller, handler, "POST", name, data, deployment=terms, version=version)
            await asyncio.sleep(1)

    def unsettled(self, view: View) -> str:
        """Check that the newest commit has a verdict, and that it runs if it has not failed."""
        for _, branch in list_followed(view.cluster):
            commit = branch.commit
            image = self._images[self._head]
            if branch.suspension:
                continue
            if commit is None or commit.id != self._head or branch.error:
                return f"the branch lags behind {self._head}: {branch}"
            running = [view.spec(service).image for service in view.services_in(STACK)]
            is_live = commit.state is CommitState.DEPLOYED and running == [image]
            if not is_live and commit.state is not CommitState.FAILED:
                return f"{STACK} runs {running} after {commit}"
        return ""
