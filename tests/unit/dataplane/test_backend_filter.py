"""Who serves, as one node knows it: what gossip, other nodes and the agent take away."""

import pytest
from msgspec.structs import replace

from swarmd.dataplane.backend_filter import BackendFilter
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.networking.dataplane import DataPlane
from tests.planes import NODES, WEB_1, WEB_2, plane, without_tasks

ONE, TWO, THREE = NODES


def serving(node_id: NodeID = ONE) -> BackendFilter:
    made = BackendFilter(node_id)
    made.take(plane())
    return made


def backends(known: BackendFilter) -> set[TaskID]:
    """Of the service in all its networks."""
    left = known.plane()
    assert left is not None
    (service,) = left.services
    found = [{backend.task_id for backend in part.backends} for part in service.networks]
    assert all(one == found[0] for one in found)
    return found[0]


def test_without_news_the_leaders_plane_is_what_there_is() -> None:
    assert BackendFilter(ONE).plane() is None
    known = serving()
    assert known.plane() is known.told


def test_a_dead_nodes_tasks_serve_no_more_and_do_again_when_it_lives() -> None:
    known = serving()
    known.live(TWO, is_alive=False)
    assert backends(known) == {WEB_1}
    known.live(TWO, is_alive=True)
    assert backends(known) == {WEB_1, WEB_2}


@pytest.mark.parametrize(
    ("dead", "fallbacks", "has_lease", "kept", "avoided"),
    [
        ((ONE, TWO), (), False, {WEB_1, WEB_2}, set()),
        ((ONE, TWO), (), True, set(), set()),
        ((TWO,), (), False, {WEB_1}, {WEB_2}),
        ((TWO,), (), True, {WEB_1}, set()),
        ((), (WEB_2,), False, {WEB_1}, {WEB_2}),
        ((), (WEB_1, WEB_2), False, {WEB_1, WEB_2}, set()),
        ((ONE,), (WEB_2,), False, {WEB_2}, {WEB_1}),
    ],
)
def test_the_best_backends_stay_and_those_that_may_run_keep_their_names(
    dead: tuple[NodeID, ...],
    fallbacks: tuple[TaskID, ...],
    has_lease: bool,
    kept: set[TaskID],
    avoided: set[TaskID],
) -> None:
    known = BackendFilter(THREE)
    told = plane()
    (service,) = told.services
    parts = tuple(
        replace(
            part,
            has_lease=has_lease,
            backends=tuple(replace(b, is_fallback=b.task_id in fallbacks) for b in part.backends),
        )
        for part in service.networks
    )
    known.take(replace(told, services=(replace(service, networks=parts),)))
    for node_id in dead:
        known.live(node_id, is_alive=False)
    assert backends(known) == kept
    assert {b.task_id for b in known.plane().services[0].networks[0].avoided} == avoided


def test_tasks_of_a_node_whose_daemon_restarts_serve_if_no_others_do() -> None:
    known = serving(THREE)
    known.leave(TWO, has_left=True)
    known.live(TWO, is_alive=False)
    assert backends(known) == {WEB_1}
    known.withdraw(ONE, [WEB_1])
    assert backends(known) == {WEB_2}


def test_a_node_withdraws_tasks_of_its_own_and_nobody_elses() -> None:
    known = serving(THREE)
    known.withdraw(TWO, [WEB_1])
    assert backends(known) == {WEB_1, WEB_2}
    known.withdraw(TWO, [WEB_2])
    assert backends(known) == {WEB_1}


def test_a_plain_container_is_nothing_that_the_agent_tells_of() -> None:
    """It is no task: the leader says whether it runs, and gossip whether its node does."""
    known = BackendFilter(ONE)
    told = plane()
    (service,) = told.services
    parts = tuple(
        replace(part, backends=tuple(replace(b, is_plain=True) for b in part.backends))
        for part in service.networks
    )
    known.take(replace(told, services=(replace(service, networks=parts),)))
    known.serve([])
    assert backends(known) == {WEB_1, WEB_2}
    known.live(TWO, is_alive=False)
    assert backends(known) == {WEB_1}


def test_a_withdrawal_holds_until_the_leader_has_heard_of_it_too() -> None:
    """A plane that was on its way still names the task; so does one in which it only has a place."""
    known = serving(THREE)
    known.withdraw(TWO, [WEB_2])
    known.take(plane())
    assert backends(known) == {WEB_1}
    known.take(without_tasks(plane(), {WEB_2}))
    known.take(plane())
    assert backends(known) == {WEB_1}
    known.take(DataPlane())
    known.take(plane())
    assert backends(known) == {WEB_1, WEB_2}


def test_before_the_agent_has_looked_its_nodes_tasks_serve() -> None:
    """A daemon that was restarted must not take its running containers out of the tables."""
    known = serving()
    assert backends(known) == {WEB_1, WEB_2}
    assert known.serve([WEB_1]) == ()
    assert backends(known) == {WEB_1, WEB_2}


def test_a_task_of_this_node_serves_no_more_when_its_agent_says_so_or_sees_it_end() -> None:
    known = serving()
    known.serve([WEB_1])
    assert known.serve([]) == (WEB_1,)
    assert backends(known) == {WEB_2}


def test_only_what_served_before_is_told_to_others() -> None:
    known = serving()
    assert known.serve([WEB_1, WEB_2]) == ()
    assert known.serve([WEB_2, WEB_1]) == ()
    assert known.serve([]) == (WEB_1, WEB_2)


def test_a_node_that_is_not_reached_is_spared_while_another_serves() -> None:
    known = serving(THREE)
    known.reach_all_but(frozenset((TWO,)))
    assert backends(known) == {WEB_1}
    known.live(ONE, is_alive=False)
    assert backends(known) == {WEB_2}, "a probe may be wrong"
    known.live(ONE, is_alive=True)
    known.reach_all_but(frozenset((ONE, TWO)))
    assert backends(known) == {WEB_1, WEB_2}
    known.reach_all_but(frozenset())
    assert known.plane() is known.told


def test_a_node_cannot_fill_the_memory_with_tasks_that_no_plane_names() -> None:
    known = serving(THREE)
    for turn in range(3):
        known.withdraw(TWO, [TaskID("x" * 1000), *(TaskID(f"{turn}.{n}") for n in range(5000))])
    assert len(known._withdrawn) < 5000
    assert (TWO, "x" * 1000) not in known._withdrawn
    known.withdraw(TWO, [WEB_1, WEB_2])
    assert backends(known) == {WEB_1}
