"""Each stack in compose-examples/patterns and traefik does what its comment says."""

import re
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.real.swarm import RealSwarm
from tests.real.test_swarmd_command import EXAMPLES, ROOT, swarmd

pytestmark = pytest.mark.real

_TRAEFIK = ROOT / ".traefik" / "bin" / "traefik"


@pytest.fixture(scope="module")
def formed(hosts: RealSwarm) -> RealSwarm:
    hosts.reset()
    hosts.form(managers=1)
    return hosts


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
    """The manager has the example's image, with nothing in it but the program and its loader."""
    if not _TRAEFIK.exists():
        pytest.skip("no Traefik: install micromamba, and run `tools/get-traefik .traefik`")
    image, archive = "traefik:v3.7", tmp_path / "traefik.tar"
    with _TRAEFIK.open("rb") as program:
        (loader,) = re.findall(r"/lib[\w/]*/ld-[\w.-]+", program.read(4096).decode("latin-1"))
    with tarfile.open(archive, "w", dereference=True) as tar:
        tar.add(_TRAEFIK, "traefik")
        tar.add(loader)
    swarm.engine_docker(1, "import", "--change", 'ENTRYPOINT ["/traefik"]', str(archive), image)
    archive.unlink()
    yield
    swarm.empty()
    swarm.engine_docker(1, "rmi", "--force", image)


@pytest.mark.usefixtures("traefik")
def test_traefik_routes_by_labels_and_loses_no_request_in_an_update(
    swarm: RealSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = str(EXAMPLES / "traefik" / "stack.yml")
    deploy = ("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", file, "edge")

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
