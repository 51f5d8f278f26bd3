"""What clients were told is judged as a whole: an order explains it, or the cluster is at fault."""

import msgspec
import pytest

from swarmd.sim.checks.history import ABSENT, NEVER, Asked, unexplained


def read(called: float, answered: float, mark: str) -> Asked:
    return Asked(what=f"read {mark}", called=called, answered=answered, before=mark)


def change(called: float, answered: float, before: str, after: str) -> Asked:
    what = f"from {before} to {after}"
    return Asked(what=what, called=called, answered=answered, before=before, after=after)


CREATED = change(0, 1, ABSENT, "1")


@pytest.mark.parametrize(
    "history",
    [
        [],
        [read(0, 1, ABSENT), change(1, 2, ABSENT, "1"), read(3, 4, "1")],
        # while a change is under way either state may be read, but not the old one after the new
        [CREATED, change(2, 9, "1", "2"), read(3, 4, "1"), read(5, 6, "2")],
        # two that compete: one is refused, since the other came first
        [
            CREATED,
            change(2, 5, "1", "2"),
            Asked(what="from 1 to 3, refused", called=2, answered=4, not_before="1"),
        ],
        # nobody knows what became of it: it came late, or never
        [CREATED, change(2, NEVER, "1", "2"), read(20, 21, "1"), read(50, 51, "2")],
        [CREATED, change(2, NEVER, "1", "2"), read(20, 21, "1")],
    ],
)
def test_an_order_explains_what_a_cluster_may_tell(history: list[Asked]) -> None:
    assert unexplained(history) == ""


@pytest.mark.parametrize(
    ("history", "where"),
    [
        # a write that was acknowledged is not there
        ([CREATED, read(2, 3, ABSENT)], "read "),
        # a leader that was deposed tells what was before
        ([CREATED, change(2, 3, "1", "2"), read(4, 5, "1")], "read 1"),
        ([CREATED, change(2, 9, "1", "2"), read(3, 4, "2"), read(5, 6, "1")], "read 1"),
        # both were told that they changed the same state
        ([CREATED, change(2, 5, "1", "2"), change(2, 5, "1", "3")], "from 1 to"),
        # a write that was refused shows all the same
        ([CREATED, read(2, 3, "7")], "read 7"),
        # refused for what was not so
        ([CREATED, Asked(what="refused", called=2, answered=3, not_before="1")], "refused"),
        # carried out, and carried out again when it was undone
        (
            [
                CREATED,
                Asked(what="removed", called=2, answered=3, not_before=ABSENT, after=ABSENT),
                read(4, 5, "1"),
            ],
            "read 1",
        ),
    ],
)
def test_no_order_explains_what_a_cluster_may_not_tell(history: list[Asked], where: str) -> None:
    assert where in unexplained(history)


def test_a_long_history_of_many_clients_is_judged_at_once() -> None:
    """Five at a time, and every tenth never hears what became of its request."""
    history = []
    mark = ABSENT
    for number in range(1, 400):
        now = float(number)
        after = f"{number}"
        if number % 10 == 0:
            history.append(change(now, NEVER, mark, f"lost {number}"))
        history += [change(now, now + 0.9, mark, after), read(now - 4, now + 0.5, after)]
        mark = after
    assert unexplained(history) == ""
    wrong = msgspec.structs.replace(history[-1], before="1")
    assert unexplained([*history[:-1], wrong]) != ""
