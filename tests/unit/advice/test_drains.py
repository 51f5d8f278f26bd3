"""A drain with data happens whole or not at all, wherever its command ends."""

import itertools
import json
import shlex

import pytest

from swarmd.model.node import Availability
from tests.advice import Terminal
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, _deploy, mount, read, write  # noqa: F401
from tests.unit.advice.helpers.daily import run
from tests.unit.advice.helpers.old_copies import list_hosts

pytestmark = pytest.mark.slow

DRAIN = "swarmd node drain --move-data h2"


@pytest.fixture(autouse=True)
def _add_a_second_slot(site: Site, _deploy: None) -> None:  # noqa: F811
    write(db=mount("data"), web=mount("files"))
    run(site, UP)
    assert list_hosts(site) == ["h2"]


def is_drained(site: Site) -> bool:
    node = site.swarm.first.daemon.view().node(site.swarm.second.node_id)
    return node.spec.availability is Availability.DRAIN


def interrupt(site: Site, monkeypatch: pytest.MonkeyPatch, queued_moves: int) -> str:
    """Press Ctrl-C at the request that follows so many queued moves."""
    call = Terminal._call
    counter = itertools.count(1)
    is_due = not queued_moves

    def strike(self, method, path, query=None, *rest, **options):
        nonlocal is_due
        if is_due:
            raise KeyboardInterrupt
        is_due = query == {"drain": "1"} and next(counter) == queued_moves
        return call(self, method, path, query, *rest, **options)

    with monkeypatch.context() as patch:
        patch.setattr(
            "swarmd.client.http.Client.call", lambda _, *a, **k: strike(site.user, *a, **k)
        )
        return run(site, DRAIN, 130)


@pytest.mark.parametrize("queued_moves", [0, 1, 2])
def test_the_leader_finishes_an_interrupted_drain(
    site: Site, monkeypatch: pytest.MonkeyPatch, queued_moves: int
) -> None:
    interrupt(site, monkeypatch, queued_moves)
    site.user.wait(60)
    assert is_drained(site) == bool(queued_moves)
    assert list_hosts(site) == ["h3" if queued_moves else "h2"]
    assert ROW in read(site.find_hosts()[0])


def test_the_command_waits_again_for_a_drain_that_has_begun(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "run this again" in interrupt(site, monkeypatch, 1)
    assert "Node h2 is drained" in run(site, DRAIN)
    assert list_hosts(site) == ["h3"]


def test_a_cancelled_move_ends_the_drain(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    interrupt(site, monkeypatch, 2)
    run(site, "swarmd volume cancel blog_web")
    site.user.wait(60)
    assert not is_drained(site)
    assert list_hosts(site) == ["h2", "h3"]


def test_a_drain_without_the_data_names_what_will_wait(site: Site) -> None:
    assert "will wait for this node. To move the data away" in run(site, "swarmd node drain h2")


@pytest.mark.parametrize(("position", "host"), [(0, "h2"), (1, "h3")])
def test_each_step_frees_a_slot_that_waits_for_its_drained_home(
    site: Site, position: int, host: str
) -> None:
    run(site, "swarmd node update --availability drain h2")
    site.user.wait(30)
    problems = json.loads(site.user.run(site.swarm.first, "swarmd status --json").out)
    (problem,) = (found for found in problems if found["Title"].startswith("blog_db"))
    assert problem["Reason"] == "blog_db.1 waits: its data is on h2, which is drained"
    run(site, shlex.join(problem["Steps"][position]["Args"]))
    site.user.wait(30)
    assert host in list_hosts(site)
