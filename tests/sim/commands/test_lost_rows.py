"""Sequences of the real commands that have once lost rows.

They try no advice on the way: `test_commands.py` and `test_dead_ends.py` do that.
"""

import pytest

from tests.sim.commands.sequences import STORES, draw_commands, draw_plain, run

_ANY_RULE = "."
_ROLLBACK = "swarmd stack rollback --no-resolve-image --detach blog"
_BACK_UP = "swarmd volume backup blog_{db}"
_SCALE_AWAY = "swarmd service scale --detach blog_{db}=0"
_RUN = "swarmd run -d --pull never --name once {db} migrate"
#: What other seeds have found, shrunk, each with a seed that shows it.
FOUND = {
    "a service's rollback ends a protection, or brings it back": (
        5,
        "protect;go_back db rollback;go_back web rollback;move db;protect --off;go_back db rollback",
    ),
    "a protected project is handed back, and moves in again": (
        30,
        f"protect;hand_back other;take_over;protect;undo;{_ROLLBACK}",
    ),
    "what the protection has carried to a new owner passes for a setting made by hand": (
        7,
        "plain;rename remove;rename remove;layout plain",
    ),
    "a renamed service that was left out gets a home away from its rows": (
        742,
        "protect blog_web;rename remove;plain",
    ),
    "a service returns under a name that was left out of the protection": (
        574,
        "protect blog_web;rename remove;plain;rename remove",
    ),
    "a waiting server starts in the other's move": (
        1,
        f"rename keep;swarmd {{up}};{_ROLLBACK};move db",
    ),
    "a host remembers a former name": (
        1,
        f"rename remove;{_ROLLBACK};move db;rejoin other;rename keep",
    ),
    "a version with a volume outlives its home": (
        81,
        f"move db;{_RUN};move db;swarmd start --wait-timeout 20;kill home;layout plain",
    ),
    "a host joins again without its pruned volume": (
        1,
        "swarmd stop;prune home system;rejoin home;rename remove",
    ),
    "a former home of a removed project joins again": (
        1,
        "move db;swarmd down --volumes;rejoin home",
    ),
    "a service without tasks keeps its home on an old copy": (
        446,
        f"{_BACK_UP};rename keep;{_SCALE_AWAY};swarmd down;{_ROLLBACK};kill home;advice 0",
    ),
    "a rival copy is pruned before the slot goes there": (
        1280,
        "swarmd stop;save_swarm;rename keep;move db;rename keep;restore_swarm;prune home system;layout together",
    ),
    "a backup in a pool lacks a volume": (
        4,
        f"move web;move db;{_BACK_UP};layout together;wait 70;swarmd volume restore blog_db",
    ),
    "a task from before its home was shared has no lease": (
        1308,
        "move db;move web;layout together;wait 70;move web;wait 20;cut",
    ),
    "a preview takes the name of a lost volume": (
        602,
        "swarmd stop;replace home;swarmd {up} -p pr-1 --ttl 1m;swarmd start --wait-timeout 20",
    ),
    "a restored swarm has the former node of a host": (
        604,
        "save_swarm;swarmd stop;move db;replace home;restore_swarm;swarmd down;rename remove",
    ),
    "a stack file prunes the owner of a lost home": (147, ";".join(draw_plain(147))),
    "a service leaves a home during its move": (716, ";".join(draw_commands(716))),
    "a restored swarm repeats the id of a task": (1785, ";".join(draw_commands(1785))),
    "a finished one-off keeps its home from the nodes that its constraints exclude": (
        53,
        f"{_RUN};finish;free_placement;promote;protect;disaster all",
    ),
    "a fail-over is promised in the minutes after a restore of the swarm": (
        1,
        "save_swarm;restore_swarm;finish;free_placement;promote;protect;disaster host db",
    ),
    "a volume that no service mounts is pruned after a second join": (
        41,
        "layout plain;rejoin home;prune home system;layout together",
    ),
    "a second server starts in the folder that a drain has left": (
        14,
        "store folder;evict home;replicas db 2",
    ),
    "a renamed database follows a new constraint without its folder": (
        50,
        "store folder;rename beside;pin other",
    ),
}


@pytest.mark.parametrize(("seed", "steps"), FOUND.values(), ids=FOUND)
def test_a_sequence_that_has_lost_rows(seed: int, steps: str) -> None:
    assert run(seed, steps.split(";"), _ANY_RULE) == ""


@pytest.mark.parametrize("store", STORES)
def test_a_plain_stack_meets_each_way_in_which_0_6_lost_rows(store: str) -> None:
    steps = (
        "share ro;edit;job db;job web;replicas web 2;evict home;crash home;pin home;order start-first;"
        "replicas db 2;replicas db 1;rename beside"
    )
    assert run(1, [store, *steps.split(";")], _ANY_RULE) == ""


@pytest.mark.parametrize(
    "steps",
    [
        "save_swarm;hand_back home;restore_swarm;wait 70",
        "save_swarm;hand_back other;restore_swarm;wait 70",
        "hand_back other;save_swarm;take_over;move db;restore_swarm;hand_back other;take_over",
    ],
)
def test_a_restored_swarm_has_missed_a_handover(steps: str) -> None:
    assert run(1, steps.split(";"), _ANY_RULE) == ""
