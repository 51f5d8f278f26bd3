"""A stack on three hosts is planned, deployed, explained and rolled back.

With `pytest -s`, the test prints its transcript.
"""

import json
import sys
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import ran
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

PROGRAM = {"image": SLEEP[0], "command": SLEEP[1:]}


def write(file: Path, *, replicas: int, page: str, **others: object) -> None:
    deploy = {
        "replicas": replicas,
        "resources": {"reservations": {"memory": "64M"}},
        "update_config": {"monitor": "1s"},
    }
    web = {**PROGRAM, "configs": ["page"], "secrets": ["key"], "deploy": deploy}
    stack = {
        "services": {"web": web, **others},
        "networks": {"back": {}},
        "configs": {"page": {"file": "page"}},
        "secrets": {"key": {"file": "page"}},
    }
    file.write_text(json.dumps(stack))
    file.with_name("page").write_text(page)


def test_a_change_is_planned_explained_and_undone(swarm: RealSwarm, tmp_path: Path) -> None:
    def run(line: str, status: int = 0, by: int = 2) -> str:
        done = ran(swarm, *line.split(), by=by)
        sys.stdout.write(f"$ swarmd {line}\n{done.stderr}{done.stdout}")
        assert done.returncode == status
        return done.stderr + done.stdout

    def spec() -> str:
        return swarm.docker(1, "service", "inspect", "--format", "{{json .Spec}}", "shop_web")

    def contents(count: int) -> set[str]:
        command = ("cat", "/page", "/run/secrets/key")
        tasks = swarm.settled("shop_web", count)
        return {swarm.engine_docker(t.place, "exec", t.container_id, *command) for t in tasks}

    def outcome() -> str:
        return str(swarm.get(1, "/swarmd/stacks/shop/revisions")[-1]["Outcome"])

    file = tmp_path / "shop.yml"
    how = f"--resolve-image=never -c {file} shop"
    write(file, replicas=1, page="a")
    swarm.docker(1, "stack", "deploy", *how.split())
    assert contents(1) == {"aa"}
    first = spec()

    placement = {"constraints": ["node.labels.disk==ssd"]}
    search = {**PROGRAM, "networks": ["back"], "deploy": {"placement": placement}}
    write(file, replicas=3, page="b", search=search)
    outdated = run(f"stack plan {how}", 2).rpartition(": swarmd ")[2].strip()
    run(f"node update --label-add zone=b {swarm.host(3)}")
    assert f"node {swarm.host(3)} has changed (labels.zone)" in run(outdated, 1)
    assert spec() == first
    planned = run(f"stack plan {how}", 2)
    assert "No node for 1 task" in planned
    run(planned.rpartition(": swarmd ")[2].strip())
    swarm.eventually("only search waits", lambda: outcome() == "shop_search: 0/1 running")
    assert contents(3) == {"bb"}

    assert "node.labels.disk==ssd" in run("service explain shop_search")
    assert "started on" in run("task explain shop_web.3")
    assert "3 → 5 tasks" in run(f"whatif --down {swarm.host(3)} --scale shop_web=5")
    assert f"stops on {swarm.host(3)}" in run("swarm leave --dry-run", 2, by=3)
    assert "deploy.replicas: 1 → 3" in run("history --since 3h shop_web")
    assert "deploy.replicas: 1 → 3" in run("stack diff shop 1 2")

    run("stack rollback --quiet shop 1")
    swarm.eventually("it is rolled back", lambda: outcome() == "converged")
    assert (spec(), contents(1)) == (first, {"aa"})
    swarm.eventually(
        "its network is gone", lambda: "shop_back" not in swarm.docker(1, "network", "ls")
    )
    assert "rollback to 1" in run("stack history shop")
    run("stack rm shop")
    assert "secret shop_key was destroyed" in run("stack rollback shop", 1)
