"""Which incidents find room in a receiver's record, and which are news."""

from msgspec.structs import replace

from swarmd.health.find import Found
from swarmd.health.notify.incidents import Watch
from swarmd.health.problem import Problem, Topic
from swarmd.model.receiver import Receiver, Severity
from swarmd.model.spec import SECOND
from swarmd.store.tables import Tables


def told(receiver: Receiver, stacks: list[str]) -> Receiver:
    """After it has got all messages about one problem for each of `stacks`."""
    problems = {
        str(key): Problem(key=str(key), topic=Topic.JOB, title="", command="", grace=0, stack=stack)
        for key, stack in enumerate(stacks)
    }
    watch = Watch(0)
    watch.look(Found(problems, frozenset(problems)), 0)
    while (receiver := watch.advanced(Tables().view(), receiver)).outbox:
        receiver = replace(receiver, outbox=())
    return receiver


def test_tenants_with_many_problems_silence_neither_a_neighbour_nor_the_swarm() -> None:
    loud = ["loud"] * 600
    crowd = [f"s{number}" for number in range(600)]
    incidents = told(Receiver(id="r", name="ops"), [*loud, "shop", *crowd, ""]).incidents
    stacks = [one.stack for one in incidents.values()]
    assert [stacks.count(one) for one in ("loud", "shop", "")] == [25, 1, 1]


def make_problem(key: str, follows: str = "") -> Problem:
    problem = Problem(key=key, topic=Topic.ROUTE, title=key, command="", grace=0, follows=follows)
    return replace(problem, severity=Severity.CRITICAL)


def list_titles(*looks: list[Problem | str]) -> list[str]:
    """The messages after these looks, a second apart.  A text is an undecided key."""
    watch = Watch(0)
    receiver = Receiver(id="r", name="ops")
    for second, findings in enumerate(looks):
        problems = {one.key: one for one in findings if isinstance(one, Problem)}
        undecided = (one for one in findings if isinstance(one, str))
        watch.look(Found(problems, frozenset({*problems, *undecided})), second * SECOND)
        receiver = watch.advanced(Tables().view(), receiver)
    return [notice.title for notice in receiver.outbox]


def test_effects_are_no_news_while_their_cause_is_repaired() -> None:
    update = make_problem("update")
    route = make_problem("route")
    effects = [make_problem("tasks", "update"), make_problem("route", "update")]
    repair = (["update", make_problem("tasks"), make_problem("route", "tasks")], ["update", route])
    assert list_titles([update, *effects], *repair) == ["update"]
    assert list_titles([update, *effects], *repair, [route]) == ["update", "route"]
    assert list_titles([update, *effects], [update, route]) == ["update", "route"]
    assert list_titles([update], ["update", route]) == ["update", "route"]
    assert list_titles([replace(update, grace=None), *effects], ["update", route]) == ["route"]
    mild = [replace(one, severity=Severity.WARNING) for one in (update, *effects)]
    assert list_titles(mild, ["update", route]) == ["update", "route"]
