"""Docker Compose is the judge: clients and files show the same under it and under `swarmd up`.

Each row of `CASES` is a small project.  They run side by side as one, so a row costs only its
containers, and needs names and ports of its own.  After each of `STEPS`, every row is observed.
Both runners must show what the row expects, so Compose checks the expectation.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from tests.real.polling import attempts
from tests.real.routed import OUTSIDE
from tests.real.stacks.judge import PROJECT, Compose, Runner, Swarmd
from tests.real.swarm import LONGEST_S, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]


class Case(NamedTuple):
    #: in YAML, each on top of `BASE`; named volumes need no declaration
    services: str
    observe: Callable[[Runner], object]
    #: step → what is observed from then on
    expected: Mapping[str, object]
    #: step → what the row does before it
    actions: Mapping[str, Callable[[Runner], object]] = {}
    #: of each `up`
    flags: tuple[str, ...] = ()


BASE = {"image": "busybox", "stop_signal": "SIGKILL", "command": "sleep 9999"}
SERVE = "echo ok > /tmp/index.html; exec httpd -f -h /tmp"
GET = "timeout 5 wget -qO-"
#: Ends with the status that is written to /exit.
AWAIT_EXIT = "rm -f /exit; mkfifo /exit; read status < /exit; sleep 1; exit $$status"


def stop_server(runner: Runner) -> None:
    runner.shell("server", "echo 0 > /exit")
    runner.await_exit("server")


CASES = {
    "a check asks its own service's name and alias": Case(
        f"""
        api:
          command: sh -c '{SERVE}'
          networks: {{default: {{aliases: [the-api]}}}}
          healthcheck: {{test: {GET} api && {GET} the-api, interval: 4s}}
        user: {{depends_on: {{api: {{condition: service_healthy}}}}}}
        """,
        lambda runner: runner.shell("user", f"{GET} api; {GET} {PROJECT}-api-2").split(),
        {"up": ["ok", "ok"]},
        flags=("--scale", "api=2"),
    ),
    "a slow start outlasts its check": Case(
        f"""
        slow:
          command: sh -c 'until [ -e /checked ]; do sleep 1; done; sleep 4; {SERVE}'
          ports: ["8481:80"]
          healthcheck: {{test: touch /checked; {GET} 127.0.0.1, interval: 3s, retries: 1}}
        """,
        lambda runner: runner.fetch(8481),
        {"up": "ok"},
    ),
    "a plain dependency answers at the first try": Case(
        f"""
        db:
          command: sh -c '{SERVE}'
          healthcheck: {{test: "true", interval: 10s}}
        app:
          command: sh -c 'sleep 1; {GET} db > /first; exec sleep 9999'
          depends_on: [db]
        """,
        lambda runner: runner.shell("app", "cat /first"),
        {"up": "ok"},
    ),
    "a server listens on its host name": Case(
        f"""
        broker:
          command: sh -c '{SERVE} -p $$(hostname -i | cut -d" " -f1):80'
          ports: ["8482:80"]
          labels: {{swarmd.ready: "http://:80/"}}
          deploy: {{labels: {{swarmd.route: "broker.test:80"}}}}
        peer:
          command: sh -c '{SERVE} -p $$(hostname -i | cut -d" " -f1):80'
          hostname: peer
          ports: ["8483:80"]
        """,
        lambda runner: {
            runner.shell("peer", f"{GET} broker"),
            runner.shell("broker", f"{GET} {PROJECT}-peer-1"),
            runner.fetch(8482),
            runner.fetch(8483),
        },
        {"up": {"ok"}},
    ),
    "a crash keeps the host name": Case(
        f"""
        queue:
          command: sh -c 'echo start >> /data/$$(hostname); {AWAIT_EXIT}'
          restart: always
          volumes: ["queue:/data"]
        """,
        lambda runner: runner.shell("queue", "wc -l < /data/$(hostname)"),
        {"up": "1", "crash": "2"},
        {"crash": lambda runner: runner.shell("queue", "echo 1 > /exit")},
    ),
    "up starts a server that has stopped": Case(
        f"""
        server:
          command: sh -c 'echo start >> /data/index.html; httpd -h /data; {AWAIT_EXIT}'
          ports: ["8484:80"]
          volumes: ["server:/data"]
        """,
        lambda runner: runner.fetch(8484).count("start"),
        {"up": 1, "crash": 0, "up again": 2},
        {"crash": stop_server},
    ),
}


def up(runner: Runner) -> None:
    runner.up(*(flag for case in CASES.values() for flag in case.flags))


#: What happens to the whole project, in this order, after the rows' own actions.
STEPS: Mapping[str, Callable[[Runner], None] | None] = {"up": up, "crash": None, "up again": up}


def write_project(folder: Path) -> None:
    rows = [row for case in CASES.values() for row in yaml.safe_load(case.services).items()]
    services = {name: BASE | service for name, service in rows}
    assert len(services) == len(rows), "two cases have a service of one name"
    mounts = (mount for service in services.values() for mount in service.get("volumes", ()))
    volumes = {mount.partition(":")[0]: None for mount in mounts if mount[0].isalpha()}
    (folder / "compose.yaml").write_text(yaml.safe_dump({"services": services, "volumes": volumes}))


def await_observations(runner: Runner, expected: Mapping[str, object]) -> dict[str, object]:
    seen: dict[str, object] = {}
    for _ in attempts(LONGEST_S):
        for name in [name for name in expected if seen.get(name) != expected[name]]:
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


@pytest.mark.parametrize("kind", [Compose, Swarmd])
def test_projects_behave_as_under_compose(
    swarm: RealSwarm, engine_bin: Path, tmp_path: Path, kind: type[Runner]
) -> None:
    assert all({*case.expected, *case.actions} <= STEPS.keys() for case in CASES.values())
    write_project(tmp_path)
    runner, expected = kind(swarm, tmp_path, engine_bin), {}
    try:
        for step, action in STEPS.items():
            for name, case in CASES.items():
                if step in case.actions:
                    case.actions[step](runner)
                if step in case.expected:
                    expected[name] = case.expected[step]
            if action:
                action(runner)
            assert await_observations(runner, expected) == expected, f"after {step}"
        if kind is Swarmd:
            check_route(swarm)
    finally:
        runner.run("down", "--volumes")
