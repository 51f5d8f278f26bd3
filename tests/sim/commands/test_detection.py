"""The seeds of the real commands find planted bugs, and the faults of earlier releases."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.dispatcher.control.binding_choice import Choice
from swarmd.lib.advice import NextStep
from tests.house.tree import ROOT
from tests.real.versions import LATEST, LEVEL_9, LEVEL_10, SOURCE, unpacked
from tests.sim.commands import sequences
from tests.sim.commands.sequences import run, search, shrink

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

_EMPTY_DATABASE = r"blog_db\.1.* lacks row .* of blog_data"
#: The ways in which 0.6.0 loses the rows of a stack of the `docker` command, likewise.
UNSAFE_DEFAULTS = {
    "a drain leaves a volume behind": ("^store volume;evict home 20", _EMPTY_DATABASE),
    "a death leaves a volume behind": ("^store volume;crash home", _EMPTY_DATABASE),
    "an update discards an image's volume": ("^store image;edit", _EMPTY_DATABASE),
    "an update leaves a folder behind": ("^store folder;share r[ow];edit", _EMPTY_DATABASE),
    "scaling starts a second server": ("^store volume;pin home;replicas db 2", "two servers"),
    "start-first starts a second server": (
        "^store folder;pin home;order start-first",
        "two servers",
    ),
    "a rename starts a second server": ("^store volume;rename beside", "two servers"),
    "a sharer gets an empty volume": ("^store volume;share r", "gallery.* lacks row"),
    "a job reads an empty volume": ("^store volume;job", "archive.* lacks row"),
    "a further replica gets an empty volume": (
        "^store volume;replicas web 2",
        r"blog_web\.2.* lacks row",
    ),
}

_CONTROL = "swarmd.dispatcher.control"
#: Bugs in the bindings: what is replaced and by what, and the unsafe default that comes back.
PLANTED = {
    "nothing is bound": (
        f"{_CONTROL}.bindings.choose_binding",
        lambda *_: Choice(),
        "a death leaves a volume behind",
    ),
    "a task does not get the volumes of its predecessor": (
        f"{_CONTROL}.passes.hand_on_volumes",
        lambda *_: (),
        "an update discards an image's volume",
    ),
    "a node reports no write": (
        "swarmd.agent.writes._list_watched",
        lambda *_: (),
        "an update leaves a folder behind",
    ),
    "no server is recognised": (
        "swarmd.dispatcher.scheduler.stateful.share_database_files",
        lambda *_: False,
        "a rename starts a second server",
    ),
    "no service shares a home": (
        f"{_CONTROL}.binding_choice.list_holders",
        lambda *_: (),
        "a sharer gets an empty volume",
    ),
    "a job ignores homes": (
        "swarmd.dispatcher.scheduler.stateful.find_visited_home",
        lambda *_: None,
        "a job reads an empty volume",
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


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of all releases, so that each is compiled only once."""
    return tmp_path_factory.mktemp("releases")


@pytest.mark.parametrize(("pattern", "words"), RELEASED_FAULTS.values(), ids=RELEASED_FAULTS)
def test_the_seeds_find_a_fault_of_the_release(pattern: str, words: str, releases: Path) -> None:
    assert "blog_data" in search_with(LEVEL_9, pattern, words, releases)


@pytest.mark.parametrize(("pattern", "words"), FALSE_PROMISES.values(), ids=FALSE_PROMISES)
def test_the_disasters_find_a_false_promise(pattern: str, words: str, releases: Path) -> None:
    assert "has not returned as forecast" in search_with(LEVEL_10, pattern, words, releases)


@pytest.mark.parametrize(("pattern", "words"), UNSAFE_DEFAULTS.values(), ids=UNSAFE_DEFAULTS)
def test_the_seeds_find_an_unsafe_default(pattern: str, words: str, releases: Path) -> None:
    assert re.search(words, search_with(LATEST, pattern, words, releases))


def search_with(version: Path, pattern: str, words: str, releases: Path) -> str:
    """The first such failure with the code of that version, or the last line of an error."""
    code = unpacked(version / SOURCE, releases / version.name)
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


@pytest.mark.parametrize(("target", "bug", "fault"), PLANTED.values(), ids=PLANTED)
def test_the_seeds_find_a_bug_in_the_bindings(
    target: str, bug: object, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(target, bug)
    assert search(*UNSAFE_DEFAULTS[fault])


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
