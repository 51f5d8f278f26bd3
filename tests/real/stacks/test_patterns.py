"""Each stack in compose-examples/patterns and traefik does what its comment says.

Prometheus is here too: like Traefik, it asks the socket for tasks.
"""

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import EXAMPLES, swarmd
from tests.real.stacks.helpers.traefik import TRAEFIK_IMAGE, import_traefik
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm(managers=1)]


def test_the_patterns_run_side_by_side(swarm: RealSwarm) -> None:
    for file in sorted((EXAMPLES / "patterns").glob("*.yml")):
        swarmd(swarm, "stack", "deploy", "--resolve-image", "never", "-c", str(file), file.stem)
    swarmd(swarm, "service", "run", "-d", "nightly-job_report")

    def logged(service: str, pattern: str, count: int = 1) -> list[str]:
        def look() -> list[str] | None:
            found = re.findall(pattern, swarm.docker(1, "service", "logs", "--raw", service))
            return found if len(found) >= count else None

        return swarm.awaited(f"{service} logs {pattern}", look)

    def shell(command: str) -> str:
        return swarm.docker(1, "exec", "replicated-db_db.1", "sh", "-c", command)

    def serves(url: str, text: str) -> None:
        swarm.eventually(url, lambda: text in shell(f"timeout 10 wget -qO- {url} || true"))

    candidates = {task.task_id: task for task in swarm.settled("leader-election_candidate", 2)}
    logged("leader-election_candidate", "follows")
    leader = candidates[logged("leader-election_candidate", r"(\w+) leads")[-1]]
    swarm.engine_docker(leader.place, "kill", leader.container_id)
    logged("sidecar_shipper", "order accepted")
    logged("ambassador_app", "hello from the backend")
    logged("nightly-job_report", "report for")
    assert sorted(logged("work-queue_worker", r"item (\d)", 6)) == list("123456")
    swarm.settled("replicated-db_db", 3)
    shell("echo colour=blue >> /data/log")
    serves("db-3/log", "colour=blue")
    serves(f"{swarm.ip(2)}:8091/cgi-bin/metrics", "app_users 42")
    serves(f"{swarm.ip(2)}:8092", "awake")
    logged("leader-election_candidate", rf"\b(?!{leader.task_id})\w+ leads")


@pytest.fixture
def traefik(swarm: RealSwarm, tmp_path: Path) -> Iterator[None]:
    """The image is large, so only host 2 gets it.  That is a worker."""
    import_traefik(swarm, tmp_path, [2])
    yield
    swarm.empty()
    swarm.engine_docker(2, "rmi", "--force", TRAEFIK_IMAGE)


@pytest.mark.usefixtures("traefik")
def test_traefik_routes_by_labels_and_loses_no_request_in_an_update(
    swarm: RealSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    example = str(EXAMPLES / "traefik" / "stack.yml")
    override = tmp_path / "override.yml"
    placement = {"constraints": [f"node.hostname=={swarm.host(2)}"]}
    override.write_text(json.dumps({"services": {"traefik": {"deploy": {"placement": placement}}}}))
    files = ("-c", example, "-c", str(override))
    deploy = ("stack", "deploy", "--detach=false", "--resolve-image=never", *files, "edge")

    def ask(name: str = "app.example.com") -> str:
        argv = ["curl", "-s", "-m", "10", "-H", f"Host: {name}", f"http://{swarm.ip(2)}/"]
        return swarm.lab.run(swarm.host(4), argv, is_checked=False).strip()

    monkeypatch.setenv("PORT", "80")
    monkeypatch.setenv("VERSION", "1")
    swarmd(swarm, *deploy)
    swarm.eventually("Traefik has the route", lambda: ask() == "version 1")
    assert ask("other.example.com") == "404 page not found"

    monkeypatch.setenv("VERSION", "2")
    with ThreadPoolExecutor(1) as pool:
        update = pool.submit(swarmd, swarm, *deploy)
        answers = set()
        while not wait([update], timeout=0.1).done:
            answers.add(ask())
    update.result()
    assert answers == {"version 1", "version 2"}
    assert ask() == "version 2"

    # Traefik keeps its routes without swarmd, and then learns new ones.
    (proxy,) = swarm.settled("edge_traefik", 1)
    swarm.daemons[2].end()
    assert ask() == "version 2"
    swarm.start(2)
    rule = "--label-add=traefik.http.routers.app.rule=Host(`new.example.com`)"
    swarm.docker(1, "service", "update", "--detach", rule, "edge_app")
    swarm.eventually("Traefik has the new route", lambda: ask("new.example.com") == "version 2")
    assert swarm.running("edge_traefik") == (proxy,)


_SCRAPES = """
scrape_configs:
  - job_name: tasks
    dockerswarm_sd_configs:
      - {host: "unix:///run/swarmd/docker.sock", role: tasks, refresh_interval: 1s}
      - {host: "unix:///run/swarmd/docker.sock", role: services, refresh_interval: 1s}
      - {host: "unix:///run/swarmd/docker.sock", role: nodes, refresh_interval: 1s}
    docker_sd_configs:
      - {host: "unix:///run/swarmd/docker.sock", refresh_interval: 1s}
"""


def test_prometheus_on_a_worker_discovers_the_swarm_and_can_do_no_more(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """The task is not root, and runs the host's Prometheus."""
    (tmp_path / "scrapes").write_text(_SCRAPES)
    swarm.docker(1, "config", "create", "scrapes", str(tmp_path / "scrapes"))
    swarm.docker(1, "network", "create", "--driver=overlay", "--label=tier=back", "back")
    folders = [path for path in ("/usr", "/lib", "/lib64") if Path(path).exists()]
    swarmd(
        swarm,
        *("service", "create", "--detach", "--no-resolve-image", "--name=monitor"),
        *("--api=discover", "--user=65534", "--config=scrapes", "--publish=9090:9090"),
        f"--constraint=node.hostname=={swarm.host(3)}",
        *(f"--mount=type=bind,source={path},target={path},readonly" for path in folders),
        *("busybox", "/usr/bin/prometheus", "--config.file=/scrapes", "--storage.tsdb.path=/tmp/d"),
    )
    (monitor,) = swarm.settled("monitor", 1)

    def discovered(label: str) -> set[str]:
        argv = ["curl", "-s", "-m", "10", f"http://{swarm.ip(3)}:9090/api/v1/targets"]
        targets = swarm.lab.run(swarm.host(4), argv, is_checked=False)
        return set(re.findall(rf'"__meta_{label}":"(.*?)"', targets))

    hosts = set(map(swarm.host, swarm.numbers))
    swarm.eventually("nodes", lambda: discovered("dockerswarm_node_hostname") == hosts)
    swarm.eventually(
        "its container", lambda: monitor.container_id in discovered("docker_container_id")
    )

    swarm.daemons[3].end(signal.SIGKILL)
    swarm.start(3)
    (path,) = swarm.daemons[3].socket_path.parent.glob("swarmd-*-tasks/api/docker.sock")
    docker = [swarm.docker_command(3)[0], f"--host=unix://{path}"]

    def ask(*argv: str) -> str:
        done = subprocess.run([*docker, *argv], capture_output=True, text=True, check=False)
        assert "hunter2" not in done.stdout
        return done.stderr or done.stdout

    flags = ("--name=db", "--network=back", "--env=KEY=hunter2", "--container-label=job=sql")
    elsewhere = f"--constraint=node.hostname=={swarm.host(2)}"
    swarm.docker(1, "service", "create", "--detach", *flags, elsewhere, *SLEEP)
    swarm.eventually("a task", lambda: discovered("dockerswarm_container_label_job") == {"sql"})
    assert discovered("dockerswarm_network_label_tier") == {"back"}
    assert swarm.running("monitor") == (monitor,)

    assert "Networks: back" in ask("service", "inspect", "--pretty", "db")
    assert swarm.host(2) in ask("service", "ps", "db")
    assert "Leader" in ask("node", "ls")
    assert "monitor.1" in ask("ps")
    assert "Swarm: active" in ask("info")
    events = ask("events", "--since=10m", "--until=0s")
    assert "service create" in events
    assert f"container start {monitor.container_id}" in events
    for refused in ("service rm db", "secret ls", "swarm join-token worker", "images"):
        assert "does not answer" in ask(*refused.split())

    swarmd(swarm, "service", "update", "--detach", "--api=none", "monitor")
    swarm.eventually("the manager refuses", lambda: "no task with" in ask("service", "ls"))
