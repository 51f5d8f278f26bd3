"""What a take-over does when one of its steps fails."""

import pytest

from swarmd.cli.commands.swarm_mode import _swarmd, hand_back, take_over
from swarmd.cli.commands.swarm_mode._site import Site
from swarmd.errors import PreconditionError, ProgramError


def fail(*_):
    raise ProgramError("a command failed on h3")


@pytest.fixture
def site(swarm, monkeypatch):
    """Its move fails before swarmd has started a task."""
    monkeypatch.setattr(take_over, "_move", fail)
    monkeypatch.setattr(_swarmd, "has_started", lambda _: False)
    return Site(swarm.move(), unlock_key="")


def test_dockers_swarm_returns_by_itself(site, monkeypatch, capsys):
    returned = []
    monkeypatch.setattr(hand_back, "return_to_docker", returned.append)
    with pytest.raises(PreconditionError, match="Docker's swarm runs as before"):
        take_over._move_or_return(site, None)
    assert returned == [site]
    assert "a command failed on h3" in capsys.readouterr().err


def test_a_return_that_fails_too_names_the_hand_back(site, monkeypatch):
    monkeypatch.setattr(hand_back, "return_to_docker", fail)
    with pytest.raises(PreconditionError, match="`swarmd swarm hand-back`"):
        take_over._move_or_return(site, None)


def test_a_swarm_that_has_started_tasks_stays(site, monkeypatch):
    returned = []
    monkeypatch.setattr(_swarmd, "has_started", lambda _: True)
    monkeypatch.setattr(hand_back, "return_to_docker", returned.append)
    take_over._move_or_return(site, None)
    assert returned == []
