"""Which incidents find room in a receiver's record."""

from msgspec.structs import replace

from swarmd.health.find import Found
from swarmd.health.notify.incidents import Watch
from swarmd.health.problem import Problem, Topic
from swarmd.model.receiver import Receiver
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
    loud, crowd = ["loud"] * 600, [f"s{number}" for number in range(600)]
    incidents = told(Receiver(id="r", name="ops"), [*loud, "shop", *crowd, ""]).incidents
    stacks = [one.stack for one in incidents.values()]
    assert [stacks.count(one) for one in ("loud", "shop", "")] == [25, 1, 1]
