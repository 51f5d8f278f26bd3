"""Seeds of the real commands.  `python -m tests.sim.commands FIRST LAST` runs others."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.lib.advice import NextStep
from tests.house.tree import ROOT
from tests.real.versions import LATEST, LEVEL_9, SOURCE, unpacked
from tests.sim.commands import sequences
from tests.sim.commands.sequences import draw, draw_commands, run, search, shrink

pytestmark = pytest.mark.data

#: The faults of 0.4.0: the steps that each needs, so that hopeless seeds are skipped, and its words.
RELEASED_FAULTS = {
    "a rollback across a rename starts on an old copy": (
        "^[^;]*rename remove;move db;swarmd stack rollback",
        "lacks row .* of blog_data",
    ),
    "a pruned database starts empty": (
        "^swarmd (stop|down);prune home system;swarmd .up.",
        "lacks row 00000 of blog_data",
    ),
    "a preview writes to production's volume": ("-p pr-1", "two servers.*pr-1_db"),
}

#: The false promises of 0.5.0, likewise.  Its simulator knows no sizes and no keys.
_OLD_WEAR = "(;(build|prune|damage|swarmd|back_up)[^;]*)"
FALSE_PROMISES = {
    "a rebuild leaves a mirrored project down": (
        "protect(;(prune|swarmd|back_up)[^;]*)*;back_up_notes;disaster all",
        "db has not returned .* all hosts",
    ),
    "a backup counts although its trial has failed": (
        f"placement(;promote)?{_OLD_WEAR}*;swarmd volume backup[^;]*;damage;disaster host db",
        "db has not returned .* its host's death",
    ),
    "a mirror lacks its image": (
        f"promote;protect;build db{_OLD_WEAR}*;disaster host db",
        "db has not returned .* its host's death",
    ),
    "the only copy of an image dies with its host": (
        f"(placement|promote|protect);build web{_OLD_WEAR}*;disaster host web",
        "web has not returned",
    ),
}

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
    "a stack file prunes the owner of a lost home": (147, ";".join(draw(147))),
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
    "the user agrees to a hand-back without the files of a removed service": (
        1,
        "swarmd service rm blog_web;hand_back home",
    ),
    "a volume that no service mounts is pruned after a second join": (
        41,
        "layout plain;rejoin home;prune home system;layout together",
    ),
}

#: Advice that did not end its trouble: a seed, and how many of its steps lead there.
DEAD_ENDS = {
    "an app needs a grant for the image of its take-over": (9, 9),
    "a failed save takes back the service whose loss was to be accepted": (41, 19),
    "a pruned old copy is offered, and so is a move without the data": (68, 16),
    "the owner of a home is removed while its volume is gone": (69, 23),
    "a release waits for the save of a host that is down": (70, 16),
    "a stopped orphan is saved and restored beside its successor": (77, 17),
    "a one-off command waits for a host that is down": (81, 10),
    "a renamed service cannot be stopped on a host that is down": (82, 15),
    "a hand-back misses a volume whose loss was accepted": (192, 12),
    "a stack file gives two protected homes one volume": (238, 32),
    "a restore is offered to one of two homes that share a volume": (126, 36),
}


#: Bugs in the care of unprotected data: what is replaced and by what, a seed, and its words.
PLANTED = {
    "a slot forgets its node": (
        "swarmd.dispatcher.scheduler.local_volumes.find_record",
        lambda *_: None,
        14,
        "lacks row",
    ),
    "status is silent about left data": (
        "swarmd.health.left_data.follows_volumes",
        lambda _: False,
        14,
        "no advice names",
    ),
    "a return moves nothing": (
        "swarmd.model.storage.slot_volumes.SlotVolumes.return_to",
        lambda record, *_: record.accept(),
        14,
        "has not brought",
    ),
    "a stack file ends the home that a take-over has given": (
        "swarmd.api.docker.services.KEPT_LABELS",
        (),
        11,
        "lacks row",
    ),
    "the empty volume is protected": (
        "swarmd.volumes.protection.new_homes.HomeFinder._check_left_data",
        lambda *_: None,
        28,
        "protection without its rows",
    ),
}

#: Bugs in the advice, likewise, with the steps that meet them.
PLANTED_IN_ADVICE = {
    "a problem has no step": (
        "swarmd.health.hosts._add_first_step",
        lambda _view, _node, outage: outage,
        "kill other",
        "no advice for this problem",
    ),
    "a step changes nothing": (
        "swarmd.api.extensions._chosen_copy._make_only_home",
        lambda *_: [],
        "move db;swarmd stop;prune home system;wait 70",
        "the advice does not end this",
    ),
    "a step hides its loss": (
        "swarmd.dispatcher.scheduler.misplaced_data.advise_accepting",
        lambda slot, purpose: NextStep(purpose, ("swarmd", "volume", "accept-loss", slot)),
        "swarmd stop;prune home system;swarmd start --wait-timeout 20",
        "lacks row",
    ),
}

_RECOVERY = "swarmd.volumes.recovery"
#: Bugs in the forecast: what is replaced and by what, the steps that each needs, and its words.
PLANTED_IN_FORECAST = {
    "it ignores a failed trial": (
        f"{_RECOVERY}._list_backup_failures",
        lambda *_: iter(()),
        "placement;protect;damage;[^;]*;[^;]*;disaster all",
        "has not returned as forecast|command of the forecast",
    ),
    "it understates the loss": (
        f"{_RECOVERY}._estimate_loss",
        lambda *_: 0,
        "promote;protect;(?!.*(damage|revoke)).*disaster host db",
        "lacks row",
    ),
    "it doubts every mirror": (
        f"{_RECOVERY}._list_mirror_failures",
        lambda view, *_: iter(["it is a mirror"] if view.service_named("notes") else []),
        "promote;protect;(?!.*(damage|revoke)).*back_up_notes.*disaster host",
        "doubts a sound project",
    ),
}


@pytest.mark.parametrize("seed", [*range(1, 9), 11, 14, 28])
def test_no_sequence_loses_a_row(seed: int) -> None:
    assert run(seed, draw(seed)) == ""


@pytest.mark.parametrize(("seed", "steps"), FOUND.values(), ids=FOUND)
def test_a_sequence_that_has_lost_rows(seed: int, steps: str) -> None:
    assert run(seed, steps.split(";")) == ""


@pytest.mark.parametrize(("seed", "count"), DEAD_ENDS.values(), ids=DEAD_ENDS)
def test_advice_that_was_a_dead_end(seed: int, count: int) -> None:
    assert run(seed, draw(seed)[:count]) == ""


def test_advice_leads_out_of_a_failed_save(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(203, draw(203)[:18]) == ""
    story = capsys.readouterr().out
    assert "the user follows: try the save again" in story
    assert "the user follows: mount blog_data in blog_web too" in story
    assert not re.search(r"\$ swarmd volume restore.*\n.*lost patience", story)


@pytest.mark.parametrize(
    "steps",
    [
        "save_swarm;hand_back home;restore_swarm;wait 70",
        "save_swarm;hand_back other;restore_swarm;wait 70",
        "hand_back other;save_swarm;take_over;move db;restore_swarm;hand_back other;take_over",
    ],
)
def test_a_restored_swarm_has_missed_a_handover(steps: str) -> None:
    assert run(1, steps.split(";")) == ""


@pytest.mark.parametrize(("pattern", "words"), RELEASED_FAULTS.values(), ids=RELEASED_FAULTS)
def test_the_seeds_find_a_fault_of_the_release(pattern: str, words: str, tmp_path: Path) -> None:
    assert "blog_data" in search_with(LEVEL_9, pattern, words, tmp_path)


@pytest.mark.parametrize(("pattern", "words"), FALSE_PROMISES.values(), ids=FALSE_PROMISES)
def test_the_disasters_find_a_false_promise(pattern: str, words: str, tmp_path: Path) -> None:
    assert "has not returned as forecast" in search_with(LATEST, pattern, words, tmp_path)


def search_with(version: Path, pattern: str, words: str, folder: Path) -> str:
    """The first such failure with the code of that version, or the last line of an error."""
    code = unpacked(version / SOURCE, folder)
    program = "import sys; from tests.sim.commands.sequences import search; sys.exit(search(*sys.argv[1:]) or 2)"
    done = subprocess.run(
        [sys.executable, "-c", program, pattern, words],
        cwd=code,
        env=os.environ | {"PYTHONPATH": f"{code}:{ROOT}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1, "no seed has failed"
    return done.stderr.splitlines()[-1]


@pytest.mark.parametrize(("target", "bug", "seed", "words"), PLANTED.values(), ids=PLANTED)
def test_a_seed_finds_a_planted_bug(
    target: str, bug: object, seed: int, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(target, bug)
    assert words in run(seed, draw(seed), only=words)


@pytest.mark.parametrize(
    ("target", "bug", "steps", "words"), PLANTED_IN_ADVICE.values(), ids=PLANTED_IN_ADVICE
)
def test_the_reader_finds_a_bug_in_the_advice(
    target: str, bug: object, steps: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(target, bug)
    assert words in run(1, steps.split(";"))


@pytest.mark.parametrize(
    ("target", "bug", "pattern", "words"), PLANTED_IN_FORECAST.values(), ids=PLANTED_IN_FORECAST
)
def test_a_disaster_finds_a_bug_in_the_forecast(
    target: str, bug: object, pattern: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(target, bug)
    assert search(pattern, words)


def test_a_failure_shrinks_to_the_steps_that_cause_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_seed: int, steps: list[str]) -> str:
        return "lacks a row" if {"c", "f"} <= set(steps) else "two servers" * ("c" in steps)

    monkeypatch.setattr(sequences, "run_quietly", fail)
    assert shrink(1, list("abcdefgh"), "lacks a row") == ["c", "f"]
