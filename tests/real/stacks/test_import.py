"""Imported Kubernetes and Marathon files, and volumes per slot, on real hosts."""

from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import ran, swarmd
from tests.real.swarm import RealSwarm
from tests.unit.importing.helpers.files import FOLDER

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm(managers=1)]


def test_imported_files_run_and_keep_their_data(swarm: RealSwarm, tmp_path: Path) -> None:
    file = str(tmp_path / "stack.yml")
    swarmd(swarm, "import", "--network-checks", "-o", file, str(FOLDER))
    plan = ran(swarm, "stack", "plan", "--resolve-image", "never", "-c", file, "i")
    assert "i_db.2 starts on" in plan.stdout, plan
    swarmd(swarm, "stack", "deploy", "--resolve-image", "never", "-c", file, "i")
    swarm.settled("i_web", 1)

    def prints(command: str, text: str) -> None:
        argv = ("exec", "i_web.1", "sh", "-c", f"{command} || true")
        swarm.eventually(command, lambda: swarm.docker(1, *argv).strip() == text)

    for command in ('echo "$PASSWORD"', "cat /password"):
        prints(command, 'hunter2 $x {{y}} {\n"z"')
    prints("stat -fc %T /www", "tmpfs")
    prints("cat /in/page", "costs $5")
    prints(f"wget -qO- {swarm.ip(2)}:30080", "costs $5")
    prints("wget -qO- front:8000", "costs $5")
    prints("wget -qO- mapi.marathon.l4lb.thisdcos.directory", "api")
    prints("wget -qO- api-m.marathon.mesos:81", "api")
    prints("wget -qO- db-1.peers.default.svc.cluster.local", "db-1")
    swarm.docker(1, "service", "update", "-d", "--force", "i_db")
    prints("wget -qO- db-0.peers db-1", "db-0\ndb-0\ndb-1\ndb-1")


def test_a_slot_waits_for_its_volume_even_in_a_new_service(swarm: RealSwarm) -> None:
    create = ("service", "create", "-d", "--name", "kept", "--no-resolve-image", "--ordered")
    mount = ("--mount", "source=data,target=/data,per=slot", "--stop-signal", "KILL")
    argv = (*create, *mount, "busybox", "sh", "-c", "hostname >> /data/log; sleep 1000")

    def has_started(times: int) -> bool:
        return swarm.docker(1, "exec", "kept.1", "cat", "/data/log").split() == ["kept-1"] * times

    swarmd(swarm, *argv)
    home = swarm.host(swarm.settled("kept", 1)[0].place)
    swarm.eventually("it has written", lambda: has_started(1))
    swarm.docker(1, "service", "rm", "kept")
    swarm.docker(1, "node", "update", "--availability", "drain", home)
    swarmd(swarm, *argv)
    assert swarm.host(swarm.settled("kept", 1)[0].place) != home
    swarm.docker(1, "node", "update", "--availability", "active", home)
    swarm.eventually("it has its data", lambda: has_started(2))
