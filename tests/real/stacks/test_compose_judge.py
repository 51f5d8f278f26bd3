"""Docker Compose is the judge: clients and files show the same under it and under `swarmd up`.

After each of `STEPS`, all `CASES` are observed.  Both runners must show what a case expects, so
Compose checks the expectation.  swarmd may differ only where the manual says so and the plan warns.
"""

import re
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest
import yaml

from tests.real.polling import attempts
from tests.real.routed import OUTSIDE
from tests.real.stacks.judge import PROJECT, Compose, Runner, Swarmd
from tests.real.stacks.judge_cases import (
    BASE,
    BUILT_IMAGE,
    CASES,
    UNDEFINED,
    read_documented_differences,
)
from tests.real.swarm import LONGEST_S, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]


def up(runner: Runner) -> None:
    runner.up(*(flag for case in CASES.values() for flag in case.flags))


def down_and_up(runner: Runner) -> None:
    runner.run("down")
    services = list_services()
    assert [name for name in services if runner.list_containers(name)] == []
    ports = [port for service in services.values() for port in service.get("ports", ())]
    assert [port for port in ports if runner.fetch(int(port.partition(":")[0]))] == []
    up(runner)


#: What happens to the whole project, in this order, after the cases' own actions.
STEPS: Mapping[str, Callable[[Runner], None] | None] = {
    "up": up,
    "write": None,
    "crash": None,
    "edit": None,
    "up again": up,
    "engine restart": Runner.restart_engines,
    "up after down": down_and_up,
}


def list_services() -> dict[str, dict]:
    services = {}
    for case in CASES.values():
        for name, service in (yaml.safe_load(case.services) or {}).items():
            assert name not in services, "two cases have a service of one name"
            services[name] = {key: value for key, value in (BASE | service).items() if value}
    return services


def write_project(folder: Path) -> None:
    services = list_services()
    mounts = (mount for service in services.values() for mount in service.get("volumes", ()))
    volumes = {mount.partition(":")[0]: None for mount in mounts if mount[0].isalpha()}
    used = (name for service in services.values() for name in service.get("secrets", ()))
    secrets = {name: {"file": f"./{name}"} for name in used}
    project = {"services": services, "volumes": volumes, "secrets": secrets}
    (folder / "compose.yaml").write_text(yaml.safe_dump(project))


def await_observations(runner: Runner, expected: Mapping[str, object]) -> dict[str, object]:
    seen: dict[str, object] = {}
    for _ in attempts(LONGEST_S):
        for name in [name for name in expected if name not in seen or seen[name] != expected[name]]:
            try:
                seen[name] = CASES[name].observe(runner)
            except DockerError as error:
                seen[name] = error
        if seen == expected:
            break
    return seen


def check_route(swarm: RealSwarm) -> None:
    """Compose has no routes, so it cannot judge this."""
    curl = ["curl", "-skm5", "--noproxy", "*", "--connect-to", f"::{swarm.ip(1)}:"]
    curl.append("https://broker.test/")
    swarm.eventually(
        "the route answers", lambda: swarm.lab.run(swarm.host(OUTSIDE), curl).strip() == "ok"
    )


def check_warnings(output: str) -> None:
    for name, words in read_documented_differences().items():
        lines = "\n".join(line for line in output.splitlines() if words in line)
        assert re.search(rf"\b{CASES[name].difference.subject}\b", lines), f"no warning: {name}"


def list_expectations(kind: type[Runner]) -> dict[str, dict[str, object]]:
    """For each step, the cases whose observation changes with it."""
    changes: dict[str, dict[str, object]] = {step: {} for step in STEPS}
    for name, case in CASES.items():
        departures = case.difference.expected if case.difference and kind is Swarmd else {}
        for step, value in {**case.expected, **departures}.items():
            changes[step][name] = value
    return changes


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("kind", [Compose, Swarmd])
def test_projects_behave_as_under_compose(
    swarm: RealSwarm, engine_bin: Path, tmp_path: Path, kind: type[Runner]
) -> None:
    assert all(case.actions.keys() <= STEPS.keys() for case in CASES.values())
    write_project(tmp_path)
    runner = kind(swarm, tmp_path, engine_bin)
    expected = {}
    failures = []
    try:
        for step, changes in list_expectations(kind).items():
            for case in CASES.values():
                if step in case.actions:
                    case.actions[step](runner)
            if action := STEPS[step]:
                action(runner)
            expected |= changes
            expected = {name: value for name, value in expected.items() if value is not UNDEFINED}
            for name, seen in await_observations(runner, expected).items():
                if seen != expected[name]:
                    failures.append(f"after {step}, {name}: {seen!r}, not {expected.pop(name)!r}")
        if kind is Swarmd:
            check_route(swarm)
            check_warnings(runner.output)
    finally:
        print(runner.output, *failures, sep="\n")  # noqa: T201 - for a failure
        runner.run("down", "--volumes")
        built = (f"{PROJECT}-cron", f"{PROJECT}-rolling", BUILT_IMAGE)
        swarm.engine_docker(1, "rmi", "--force", *built)
    assert failures == []
