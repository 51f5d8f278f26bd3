"""A canary runs beside the old version until a user decides, and a user can pause any update."""

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.api.writes.quota import check_quotas
from swarmd.api.writes.steering import steer
from swarmd.cli.commands.explain import told
from swarmd.dispatcher.scheduler.quota import booked
from swarmd.errors import ConflictError, InvalidArgumentError, PreconditionError
from swarmd.explain.service import explain
from swarmd.ingress.balance import IPV4, NO_TARGETS, to_ports
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.networking.dataplane import Backend
from swarmd.model.node import Availability
from swarmd.model.service import Awaited, UpdateState
from swarmd.model.settings import CANARY, ONE_SHOT, PROGRESS_DEADLINE, STICKY
from swarmd.model.spec import EndpointSpec, PortConfig, ServiceSpec, UpdateOrder
from swarmd.model.task import Task
from swarmd.model.validation.validate import check_canary
from swarmd.stacks.progress import State, judged
from tests.unit.dispatcher.feed.follower import N1, Follower, plane_of
from tests.unit.dispatcher.scene import ROLLBACK, Scene, migration, release
from tests.unit.dispatcher.scheduler.helpers.quota import Limited, sized

PORT = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))


def canary(image: str, share: str = "10%", replicas: int = 3, **parts: object) -> ServiceSpec:
    labels = {CANARY: share, PROGRESS_DEADLINE: "20s"}
    return release(image, replicas, labels=labels, endpoint_spec=PORT, **parts)


class Trial(Scene):
    """v1 is good, and then these are shipped."""

    def __init__(self, *specs: ServiceSpec) -> None:
        super().__init__(canary("v1"))
        self.node = Follower(self, N1)
        for one in specs:
            self.ship(one)
            self.pass_time(100)

    def say(self, verb: str, seconds: int = 100) -> None:
        self.write(steer(verb, "web"))
        self.pass_time(seconds)

    def runs(self) -> str:
        return " ".join(sorted(self.images()))

    def awaits(self) -> Awaited | None:
        status = self.service().update_status
        return status.awaits if status else None

    def of(self, image: str) -> Task:
        return next(t for t in self.running() if self.tables.spec_of(t).image == image)

    def shares(self) -> list[int]:
        """Of the canaries, as a node has been told them."""
        self.node.next()
        assert self.node.plane == plane_of(self)
        backends = plane_of(self).services[0].networks[0].backends
        return [one.canary_share for one in backends if one.canary_share is not None]


@pytest.mark.parametrize("order", UpdateOrder)
def test_a_canary_runs_beside_the_old_tasks_until_it_is_promoted(order: UpdateOrder) -> None:
    scene = Trial(canary("v2", order=order))
    assert (scene.runs(), scene.awaits(), scene.shares()) == ("v1 v1 v1 v2", "promotion", [10])
    tried = scene.of("v2")
    scene.say("promote")
    assert (scene.runs(), scene.state(), scene.shares()) == ("v2 v2 v2", "completed", [])
    assert tried.id in {task.id for task in scene.running()}


def test_at_zero_percent_all_tasks_wait_and_take_over_at_once() -> None:
    scene = Trial(canary("v2", "0%"))
    assert (scene.runs(), scene.shares()) == ("v1 v1 v1 v2 v2 v2", [0, 0, 0])
    scene.write(steer("promote", "web"))
    assert [scene.tables.spec_of(t).image for t in scene.tasks() if t.is_wanted] == ["v2"] * 3


def test_a_canary_runs_beside_a_first_version_that_has_only_just_started() -> None:
    scene = Trial()
    scene.write(decide_service.remove("web"))
    scene.pass_time(100)
    scene.ship(canary("v1"))
    scene.pass_time(1)
    scene.ship(canary("v2", "0%"))
    scene.pass_time(100)
    assert (scene.runs(), scene.awaits()) == ("v1 v1 v1 v2 v2 v2", "promotion")


def test_a_canary_needs_a_proven_version() -> None:
    scene = Trial()
    scene.write(decide_service.remove("web"))
    scene.pass_time(100)
    scene.ship(canary("slow"))
    scene.ship(canary("v2", "0%"))
    scene.pass_time(100)
    assert (scene.runs(), scene.state(), scene.shares()) == ("v2 v2 v2", "completed", [])


def test_an_abort_touches_no_old_task_and_fails_the_deployment() -> None:
    scene = Trial()
    before = [task.id for task in scene.running()]
    scene.ship(canary("v2", "50%"))
    scene.pass_time(100)
    [waiting] = judged(scene.tables, [scene.service()], scene.now)
    assert waiting.state is State.WAITING
    assert "swarmd service promote web" in waiting.text
    lines = told(msgspec.to_builtins(explain(scene.tables, scene.service())))
    assert "Its canary: gets 50% of connections" in " ".join(lines)
    assert "has stopped" not in " ".join(lines)
    scene.say("abort")
    assert [task.id for task in scene.running()] == before
    assert (
        judged(scene.tables, [scene.service()], scene.now)[0].cause == "a user aborted the update"
    )


def test_a_new_share_and_scaling_keep_the_canary_and_its_promotion() -> None:
    scene = Trial(canary("v2"), canary("v2", "50%"), canary("v2", "50%", 4))
    assert (scene.runs(), scene.shares()) == ("v1 v1 v1 v1 v2 v2", [50, 50])
    scene.write(steer("promote", "web"))
    scene.scale(5)
    scene.pass_time(100)
    assert scene.runs() == "v2 v2 v2 v2 v2"


def test_a_second_release_replaces_the_canary() -> None:
    scene = Trial(canary("v2", "50%"), canary("v3"))
    assert (scene.runs(), scene.awaits(), scene.shares()) == ("v1 v1 v1 v3", "promotion", [10])


def test_a_canary_that_crashes_however_late_is_rolled_back() -> None:
    scene = Trial(canary("v2", action=ROLLBACK), canary("v2", "20%", action=ROLLBACK))
    scene.kill(scene.of("v2"))
    scene.pass_time(100)
    assert (scene.runs(), scene.state()) == ("v1 v1 v1", UpdateState.ROLLBACK_COMPLETED)


def test_a_canary_that_pauses_its_update_is_stopped_until_a_user_resumes_it() -> None:
    scene = Trial(canary("v2"))
    scene.kill(scene.of("v2"))
    scene.pass_time(100)
    assert (scene.runs(), scene.state()) == ("v1 v1 v1", UpdateState.PAUSED)
    with pytest.raises(PreconditionError, match="has failed"):
        scene.say("promote")
    scene.say("resume")
    assert (scene.runs(), scene.awaits()) == ("v1 v1 v1 v2", "promotion")


def test_a_canary_that_never_starts_meets_the_progress_deadline() -> None:
    scene = Trial(canary("slow2", action=ROLLBACK))
    assert (scene.runs(), scene.state()) == ("v1 v1 v1", UpdateState.ROLLBACK_COMPLETED)


def test_both_versions_outlast_a_crash_a_drain_and_a_power_cut() -> None:
    scene = Trial(canary("v2", "0%"))
    scene.kill(scene.of("v1"))
    scene.pass_time(30)
    scene.change_node(scene.of("v1").node_id, availability=Availability.DRAIN)
    scene.pass_time(30)
    scene.power_cut(600)
    scene.boot(*scene.tables.nodes())
    scene.pass_time(100)
    assert (scene.runs(), scene.awaits()) == ("v1 v1 v1 v2 v2 v2", "promotion")


def test_a_drain_moves_the_only_old_task_without_a_gap() -> None:
    scene = Trial(canary("v2", "0%", 1, order=UpdateOrder.START_FIRST))
    old = scene.of("v1")
    scene.change_node(old.node_id, availability=Availability.DRAIN)
    scene.think()
    assert old.id in {task.id for task in scene.tasks() if task.is_wanted}
    scene.pass_time(100)
    assert scene.runs() == "v1 v2"


def test_without_replicas_the_canary_begins_with_the_first_task() -> None:
    scene = Trial(canary("v2", replicas=0), canary("v2", replicas=2))
    assert (scene.runs(), scene.awaits()) == ("v1 v1 v2", "promotion")


def test_a_canary_without_room_in_the_quota_is_refused() -> None:
    scene = Limited(sized("v1", 3))
    new = sized("v2", 3)
    new = msgspec.structs.replace(new, labels={**new.labels, CANARY: "1%"})
    view = scene.tables.view()
    changes = decide_service.update("web", view.index, new, "", auth_from="spec")(view, scene.now)
    with pytest.raises(ConflictError, match="would need 4GiB"):
        check_quotas(view, changes, scene.now)


def test_canaries_count_towards_the_quota() -> None:
    scene = Scene(sized("v1", 3))
    new = sized("v2", 3)
    scene.ship(msgspec.structs.replace(new, labels={**new.labels, CANARY: "50%"}))
    assert booked(scene.tables, "shop").tasks == 5


@pytest.mark.parametrize(
    ("wanted", "why"),
    [
        (release("v1", None, labels={CANARY: "1%"}), "global"),
        (release("v1", labels={CANARY: "1%", STICKY: "yes"}), "sticky"),
        (migration("v1", "job", labels={CANARY: "1%"}), "job"),
        (migration("v1", "one-shot", labels={CANARY: "1%", ONE_SHOT: "yes"}), "one-shot"),
        (release("v1", labels={CANARY: "1%"}, endpoint_spec=EndpointSpec(mode="dnsrr")), "dnsrr"),
    ],
)
def test_a_service_that_cannot_have_a_canary_says_why(wanted: ServiceSpec, why: str) -> None:
    with pytest.raises(InvalidArgumentError, match=why):
        check_canary(wanted)


def test_a_paused_update_replaces_no_more_tasks_even_after_scaling() -> None:
    scene = Trial()
    scene.ship(release("v2", labels={PROGRESS_DEADLINE: "20s"}))
    scene.say("pause")
    assert scene.runs() == "v1 v1 v2"
    scene.scale(4)
    scene.pass_time(100)
    assert (scene.runs(), scene.awaits()) == ("v1 v1 v1 v2", "resume")
    scene.say("resume")
    assert (scene.runs(), scene.state()) == ("v2 v2 v2 v2", UpdateState.COMPLETED)


@pytest.mark.parametrize("verb", ["pause", "resume", "promote", "abort"])
def test_update_controls_are_refused_without_an_update(verb: str) -> None:
    with pytest.raises(PreconditionError, match="service web has no"):
        Trial().say(verb)


@pytest.mark.parametrize(
    ("shares", "first"),
    [
        ((None, 10), "numgen random mod 100 < 10 dnat to 10.0.0.2:80"),
        ((None, 0), "dnat to 10.0.0.1:80"),
        ((10,), "dnat to 10.0.0.1:80"),
    ],
)
def test_canaries_get_their_share_and_no_more(shares: tuple[int | None], first: str) -> None:
    backends = tuple(
        Backend(
            addresses=(f"10.0.0.{n}",), node_id=NodeID("n"), task_id=TaskID(str(n)), canary_share=s
        )
        for n, s in enumerate(shares, start=1)
    )
    found = NO_TARGETS.following(backends[:1], IPV4).following(backends, IPV4)
    rules = to_ports("c", "tcp", found.addresses, 80, canaries=found.canaries).rules
    assert rules[0] == f"meta l4proto tcp {first}"
    assert rules[-1] == "meta l4proto tcp dnat to 10.0.0.1:80"
