"""The leader follows a branch, on whole daemons.  A stand-in sends what the follower would."""

import asyncio
import json
import random
from functools import partial

import pytest

from swarmd.api import routes
from swarmd.api.access.credentials import Credentials
from swarmd.api.message import Request
from swarmd.errors import ProgramError, SwarmError
from swarmd.model.deployment.branch import describe_commit
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.ports.follower import FollowerResult
from swarmd.stacks.branches import list_followed
from swarmd.stacks.content import revisions
from tests.advice import find_commands, terminal
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.daemon.swarm import API, Swarm

FOLLOW = "up --git https://git.test/shop.git --follow-branch main --follow-interval 3s"
RECEIVER = "json://hooks.test/ops"


class Shop:
    """The operator, the repository and the Follower port.  A commit consists of an image."""

    def __init__(self) -> None:
        self.images = {}
        self.jobs = []
        #: why the follower fails: at once, or between its write and its report
        self.outage = self.death = ""

    @property
    def leader(self):
        return next(host for host in self.world.live() if host.manager and host.manager.is_leader())

    @property
    def branch(self):
        return next(list_followed(self.leader.daemon.view().cluster))[1]

    def list_images(self) -> list[str]:
        view = self.leader.daemon.view()
        return [view.spec(service).image for service in view.services().values()]

    def list_titles(self) -> list[str]:
        return [message.title for _, message in self.world.notifier.received.get(RECEIVER, ())]

    def call(self, line: str, status: int = 0, typed: str = "") -> str:
        ran = self.user.run(self.leader, f"swarmd {line}", typed)
        assert ran.code == status, ran
        return ran.out + ran.err

    def push(self, image: str, wait_s: float = 15) -> str:
        self.head = f"{len(self.images) + 1:02}" * 20
        self.images[self.head] = image
        self.user.wait(wait_s)
        return self.head

    async def run(self, job, token_digest):
        await asyncio.sleep(0.3)
        if self.outage:
            raise ProgramError(self.outage)
        if not job.commit:
            return FollowerResult(commit=self.head)
        self.jobs.append(job)
        if not self.images[job.commit]:
            return FollowerResult(commit=job.commit, refusal="compose.yaml:1: no image")
        try:
            await self._send(job.commit, token_digest)
        except SwarmError as error:
            raise ProgramError(str(error)) from error
        return FollowerResult(commit=job.commit)

    async def _send(self, commit: str, digest: str) -> None:
        daemon = self.leader.daemon
        old = daemon.view().service_named("shop_web")
        terms = f"{len(self.jobs)}; message={describe_commit(commit)}" + "; atomic" * bool(old)
        spec = {
            "Name": "shop_web",
            "Labels": {NAMESPACE_LABEL: "shop"},
            "TaskTemplate": {"ContainerSpec": {"Image": self.images[commit]}},
        }
        write = "/services/shop_web/update" if old else "/services/create"
        report = {"Files": [{"Name": "compose.yaml", "Text": ""}]}
        for path, body in ((write, spec), ("/swarmd/stacks/shop/report", report)):
            match = routes.find("POST", path)
            request = Request(
                method="POST",
                target=path,
                params=match.params,
                query={"version": str(old.meta.version)} if old else {},
                version=API,
                headers={"content-type": "application/json", "x-swarmd-deployment": terms},
                body=json.dumps(body).encode(),
                caller=Credentials().find(daemon.view().cluster, digest, daemon.now())[1],
            )
            await daemon.nouns.handlers()[match.name](request)
            await asyncio.sleep(2)
            if self.death:
                raise ProgramError(self.death)


@pytest.fixture
def shop(request: pytest.FixtureRequest):
    """A stack that runs its first commit.  With a seed, the swarm has three managers."""
    shop = Shop()
    seed = getattr(request, "param", 0)
    swarm = Swarm(seed)
    swarm.world.follower = shop
    try:
        for step in (swarm.found, swarm.of_managers) if seed else (swarm.found,):
            swarm.loop.run_until_complete(step())
        for machine in swarm.world.machines:
            machine.engine.missed_events = 0
        with terminal(swarm) as shop.user:
            shop.world = swarm.world
            shop.push("app:1", 3)
            shop.call(f"notify add ops {RECEIVER}")
            assert "Commit 010101010101 is deployed" in shop.call(f"{FOLLOW} --grant managers")
            swarm.world.notifier.received.clear()
            yield shop
    finally:
        swarm.end()


@pytest.mark.parametrize("image", ["broken:2", ""])
def test_a_bad_commit_is_tried_and_reported_once(shop: Shop, image: str) -> None:
    bad = shop.push(image, 120)
    assert shop.list_images() == ["app:1"]
    assert [job.commit for job in shop.jobs[1:]] == [bad]
    assert [describe_commit(bad) in title for title in shop.list_titles()] == [True]
    assert "has failed" in shop.call("stack follow --resume shop", 1)
    shop.push("app:3", 30)
    assert shop.list_images() == ["app:3"]
    assert "commit" not in shop.call("status")


@pytest.mark.parametrize(
    "command",
    [
        "stack rollback shop",
        "service rollback shop_web",
        "stack rm shop",
        "stack follow --suspend shop",
    ],
)
def test_a_person_who_steps_in_suspends_following(shop: Shop, command: str) -> None:
    shop.call("service update -d --force shop_web")
    shop.push("app:2")
    assert shop.list_images() == ["app:2"]
    shop.call(command)
    shop.push("app:3")
    assert "app:3" not in shop.list_images()
    assert "following branch main is suspended for shop" in shop.call("status")
    resume, stop = find_commands(shop.call("stack follow shop"))
    shop.user.ok(shop.leader, resume)
    shop.user.ok(shop.leader, stop)
    shop.push("app:4")
    assert shop.list_images() == ["app:3"]


def test_down_ends_following(shop: Shop) -> None:
    shop.call("down -p shop")
    shop.push("app:2")
    assert (shop.list_images(), shop.leader.daemon.view().cluster.tokens) == ([], ())


def test_an_outage_removes_nothing_and_shows_until_it_ends(shop: Shop) -> None:
    shop.outage = "connection refused"
    shop.push("app:2")
    assert shop.list_images() == ["app:1"]
    assert "connection refused" in shop.call("status")
    shop.outage = ""
    shop.user.wait(15)
    assert (shop.list_images(), shop.branch.error) == (["app:2"], "")


def test_a_follower_that_keeps_dying_is_not_restarted_for_ever(shop: Shop) -> None:
    shop.death = "the follower was killed by signal 9"
    shop.push("app:2")
    assert shop.death in shop.call("status")
    shop.user.wait(240)
    assert (shop.list_images(), len(shop.jobs)) == (["app:1"], 4)
    assert "interrupted 3 times" in shop.call("status")


@pytest.mark.parametrize("shop", range(1, 4), indirect=True)
def test_a_new_leader_finishes_each_commit(shop: Shop) -> None:
    chance = random.Random(shop.world.seed)
    loop = shop.user.swarm.loop
    for image, state in (("app:2", "deployed"), ("broken:3", "failed")):
        commit = shop.push(image, chance.uniform(0, 8))
        loop.call_soon(partial(shop.world.kill, shop.leader, power=True))
        loop.call_later(10, shop.world.revive, shop.leader)
        shop.user.wait(20)
        shop.user.wait_until(lambda state=state: shop.branch.commit.state == state, 150)
        shop.user.wait(10)
        assert (shop.branch.commit.id, shop.list_images()) == (commit, ["app:2"])
        kept = revisions(shop.leader.daemon.view(), "shop")
        assert [item.message for item in kept if item.files].count(describe_commit(commit)) == 1


def test_a_restored_swarm_waits_to_be_resumed_and_has_the_secrets(shop: Shop) -> None:
    shop.call("secret create env -", typed="A=1")
    shop.call(f"{FOLLOW} --env-secret env")
    assert "is needed to follow a branch" in shop.call("secret rm env", 1)

    async def rebuild(machine) -> None:
        state = await taken(machine)
        await empty(shop.user.swarm, machine)
        await bring_back(machine, state)

    shop.user.swarm.loop.run_until_complete(rebuild(shop.leader))
    shop.push("app:2", 60)
    assert (shop.list_images(), "restored" in shop.branch.suspension) == (["app:1"], True)
    shop.call("stack follow --resume shop")
    assert (shop.list_images(), shop.jobs[-1].variables) == (["app:2"], b"A=1")


def test_bad_requests_change_nothing(shop: Shop) -> None:
    shop.call("token create --role read git-bank")
    shop.call(f"secret create --label {NAMESPACE_LABEL}=shop shop_key -", typed="a:b")
    before = shop.leader.daemon.view().cluster.tokens
    for line, message in {
        f"{FOLLOW} --git https://other.test/shop": "add --replace",
        f"{FOLLOW} --replace --git /srv/shop": "write the repository as",
        f"{FOLLOW} --replace --git file:///srv/shop": "write the repository as",
        f"{FOLLOW} --git https://a:b@git.test/shop": "--git-secret",
        f"{FOLLOW} --follow-branch=": "not the name of a branch",
        f"{FOLLOW} --follow-interval 1ms": "from 1s to 24h",
        f"{FOLLOW} --git-secret typo": "secret typo not found",
        f"{FOLLOW} --git-secret shop_key": "belongs to a stack",
        f"{FOLLOW} -p bank": "the name of token git-bank",
        f"{FOLLOW} --dry-run": "URL#BRANCH",
        f"{FOLLOW} -p blog": "with --grant managers",
        f"{FOLLOW} --ttl 3d": "URL#BRANCH --ttl",
        f"{FOLLOW} web": "name no services",
        f"--env-file .env {FOLLOW}": "--env-secret",
        "up --follow-branch main": "give both",
        "token update --stack-add bank git-shop": "change only its grants",
        "stack follow --resume bank": "not found",
    }.items():
        assert message in shop.call(line, 1)
    assert shop.leader.daemon.view().cluster.tokens == before


def test_only_the_same_repository_keeps_its_grants(shop: Shop) -> None:
    assert "(grants: managers, port=81)" in shop.call(f"{FOLLOW} --grant port=81")
    other = f"{FOLLOW} --git https://other.test/shop --grant managers --replace"
    assert "(grants: managers)" in shop.call(other)


def test_a_stack_either_follows_or_expires(shop: Shop, tmp_path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {web: {image: app}}")
    preview = f"up -f {tmp_path}/compose.yaml --ttl 3d -p"
    shop.call(f"{preview} pr-1")
    assert "has a TTL" in shop.call(f"{FOLLOW} -p pr-1 --grant managers", 1)
    shop.call("service rm shop_web")
    assert "a stack that follows a branch" in shop.call(f"{preview} shop --replace", 1)
