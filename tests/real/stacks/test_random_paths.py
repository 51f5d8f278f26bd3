"""Random projects with nested, shared, missing and generated paths show the same as under Compose.

$SWARMD_TEST_PROJECTS is the number of projects.  Uploads, secrets and configs have the owners and
modes that the manual gives them, so of those only the contents and the folder's mode are compared.
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.stacks.judge import Compose, Runner, Swarmd
from tests.real.swarm import RealSwarm
from tests.unit.compose.helpers.random_projects import FILES, SETUP, RandomProject, make_project

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm, pytest.mark.timeout(600)]
#: In the first project all paths are missing or generated.  In the second they have owners and modes.
SEEDS = range(int(os.environ.get("SWARMD_TEST_PROJECTS", "2")))
#: A project whose nested folders are all inside written ones.
TAKEN_OVER = 9
#: Prints the kind, mode, owner and content of each path at or below a target.
LIST = """find "$0" | while read -r path; do
    echo "$path|$(stat -c '%F|%a|%u:%g' "$path")|$([ -f "$path" ] && cat "$path" | xargs)"; done"""
WRITE = 'if [ -d "$0" ]; then echo $1 > "$0/from-$1"; else echo $1 >> "$0"; fi'
Seen = dict[tuple[str, str], dict[str, list[str]]]


def deploy(runner: Runner) -> None:
    """Follow the remedy of the one refusal that such a project may meet."""
    try:
        runner.up("--timeout=40s")
    except AssertionError as error:
        if not (found := re.search(r"volumes: (\S+) .* create an empty one of that", str(error))):
            raise
        path = runner.folder / found[1]
        path.parent.mkdir(parents=True, exist_ok=True)
        assert not path.exists()
        if found[1] in FILES:
            path.touch()
        else:
            path.mkdir()
        deploy(runner)


def execute(runner: Runner, service: str, script: str, target: str) -> str:
    found = runner.swarm.awaited(f"{service} runs", lambda: runner.list_containers(service) or None)
    host, container_id = found[0]
    argv = ("exec", container_id, "sh", "-c", script, target, service)
    return runner.swarm.engine_docker(host, *argv)


def list_mounts(project: RandomProject) -> list[tuple[str, str, bool]]:
    services = [name for name in project.compose["services"] if name != SETUP]
    return [(name, *item) for name in services for item in project.list_targets(name).items()]


def write_everywhere(runner: Runner, project: RandomProject) -> None:
    for name, target, is_written in list_mounts(project):
        if is_written:
            execute(runner, name, WRITE, target)


def observe(runner: Runner, project: RandomProject) -> Seen:
    seen = {}
    for name, target, _ in list_mounts(project):
        rows = (line.split("|") for line in execute(runner, name, LIST, target).splitlines())
        inner = [f"{path}/" for path in project.list_targets(name) if path.startswith(f"{target}/")]
        seen[name, target] = {
            path: details for path, *details in rows if not f"{path}/".startswith(tuple(inner))
        }
    return seen


def list_copies(runner: Runner, seen: Seen) -> list[tuple[str, str]]:
    """The targets at which a task has no volume."""
    copies = []
    for name, target in seen:
        ((host, container_id),) = runner.list_containers(name)
        (container,) = json.loads(runner.swarm.engine_docker(host, "inspect", container_id))
        if target not in {m["Destination"] for m in container["Mounts"] if m["Type"] == "volume"}:
            copies.append((name, target))
    return copies


def list_contents(listed: dict[str, list[str]]) -> dict[str, str]:
    return {path: text for path, (kind, _, _, text) in listed.items() if kind != "directory"}


def check_same(runner: Runner, project: RandomProject, expected: Seen) -> None:
    seen = observe(runner, project)
    expected = dict(expected)
    for name, target in list_copies(runner, seen):
        ours = seen.pop((name, target))
        theirs = expected.pop((name, target))
        assert list_contents(ours) == list_contents(theirs), (name, target)
        if theirs[target][0] == "directory":
            is_roots = theirs[target][2] == "0:0"
            assert ours[target][1] == (theirs[target][1] if is_roots else "755"), (name, target)
    assert seen == expected


@pytest.fixture
def runners(
    swarm: RealSwarm, engine_bin: Path, tmp_path: Path, seed: int
) -> Iterator[tuple[Compose, Swarmd]]:
    """Each has the project in a folder of its own."""
    name = f"paths{seed}"
    judge = Compose(swarm, tmp_path / "compose/project", engine_bin, name)
    runner = Swarmd(swarm, tmp_path / "swarmd/project", engine_bin, name)
    for folder in (judge.folder, runner.folder):
        make_project(seed).write(folder, with_owners=True)
    yield judge, runner
    print(make_project(seed), runner.output)  # noqa: T201 - for a failure
    runner.run("down", "--volumes")
    judge.run("down", "--volumes")
    for number in swarm.numbers:
        swarm.eventually(
            "its containers are gone",
            lambda n=number: not swarm.engine_docker(n, "ps", "-aqf", f"name=^{name}_"),
        )
        if names := swarm.engine_docker(number, "volume", "ls", "-qf", f"name={name}_").split():
            swarm.docker(number, "volume", "rm", *names)


@pytest.mark.parametrize("seed", SEEDS)
def test_containers_see_the_same_files_owners_and_modes(runners, seed: int) -> None:
    judge, runner = runners
    project = make_project(seed)
    judge.up()
    write_everywhere(judge, project)
    expected = observe(judge, project)
    judge.run("down")

    deploy(runner)
    write_everywhere(runner, project)
    check_same(runner, project, expected)
    assert "Nothing had to change" in runner.up()


@pytest.mark.parametrize("seed", [TAKEN_OVER])
def test_parts_are_taken_over_and_handed_back(runners, seed: int) -> None:
    judge, runner = runners
    project = make_project(seed)
    runner.folder = judge.folder
    judge.up()
    expected = observe(judge, project)
    assert "shares its volume with" in runner.up("--take-over")
    check_same(runner, project, expected)
    assert "Nothing had to change" in runner.up()

    write_everywhere(runner, project)
    written = observe(runner, project)
    runner.run("down", "--hand-back", "--yes")
    for key, listed in observe(judge, project).items():
        assert list_contents(listed) == list_contents(written[key]), key
