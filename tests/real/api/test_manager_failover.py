"""A machine without a daemon keeps its swarm, by a real ssh, when its first manager loses power."""

import contextlib
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.api.helpers.manager_failover import SWARMD
from tests.real.sshd import sshd
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real


def test_commands_go_on_with_another_manager(hosts: RealSwarm, tmp_path: Path) -> None:
    def swarmd(*argv: str) -> str:
        variables = (f"PATH={tmp_path}:/usr/bin:/bin", f"XDG_CONFIG_HOME={tmp_path}")
        command = ["env", *variables, sys.executable, "-c", SWARMD, *argv]
        began = time.perf_counter()
        script = '("$@" 2>&1; echo $?) | tee "$0"'
        said = hosts.lab.run(hosts.host(4), ["sh", "-c", script, str(output), *command])
        print(f"$ swarmd {' '.join(argv)}  # {time.perf_counter() - began:.1f} s\n{said}")  # noqa: T201 - for a failure
        return said

    (output := tmp_path / "output").touch()
    hosts.reset()
    hosts.form(managers=3)
    logins = {
        hosts.daemons[n].get("/info")["Swarm"]["NodeID"]: f"ops@{hosts.ip(n)}" for n in (1, 2)
    }
    first, second = (f"ssh://{login}" for login in logins.values())
    # As `node add` of version 0.3.0 wrote them.
    (tmp_path / "swarmd").mkdir()
    (tmp_path / "swarmd/logins.json").write_text(json.dumps(logins))
    (record := tmp_path / "swarmd/swarm.json").write_text(json.dumps({"Host": first}))
    choices = "".join(f'*@{hosts.ip(n)}*) exec {tmp_path}/{n}/ssh "$@" ;; ' for n in (1, 2))
    (tmp_path / "ssh").write_text(f'#!/bin/sh\ncase "$*" in {choices}esac\n')
    (tmp_path / "ssh").chmod(0o755)
    with contextlib.ExitStack() as servers, ThreadPoolExecutor(1) as meanwhile:
        for number in (1, 2):
            (tmp_path / str(number)).mkdir()
            hosts.lab.run(hosts.host(number), ["chgrp", "4321", "/run/swarmd.sock"])
            servers.enter_context(sshd(hosts, number, tmp_path / str(number), {"ops": "4321:4321"}))
        # The service waits for a label, and so does the command.
        create = (
            "service",
            "create",
            "-q",
            "--no-resolve-image",
            "--update-monitor=1s",
            "--name=web",
        )
        waiting = meanwhile.submit(swarmd, *create, "--constraint=node.labels.go==yes", *SLEEP)
        hosts.eventually("the command has printed the id", lambda: bool(output.read_text()))
        hosts.lab.cut(hosts.host(1))  # so that nobody hears its connections close
        hosts.lab.poweroff(hosts.host(1))
        servers.callback(hosts.reset)  # the end of an sshd restores a file on its host
        hosts.eventually("the host is down", lambda: hosts.node_states(2)[hosts.host(1)] == "Down")
        hosts.docker(2, "node", "update", "--label-add=go=yes", hosts.host(2))
        note = f"Using the manager {second}, because {first} does not answer."
        said = waiting.result()
        assert (note in said, said.endswith("\n0\n")) == (True, True)

        record.write_text(json.dumps({"Host": first}))
        assert note in swarmd("node", "ls")
        said = swarmd("whatif", "--any-down")
        assert ("it is down already" in said, said.count("   the quorum   ")) == (True, 2)
