"""A preview expires on real engines, with each kind of volume that `swarmd up` makes."""

from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import swarmd
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

COMPOSE = """
services:
  db:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    secrets: [key]
    volumes: [data:/data, /unnamed, ./uploads:/uploads, "seed:/seed:ro"]
volumes: {data: , seed: {external: true, name: pr-seed}}
secrets: {key: {x-swarmd-generate: password}}
"""


def test_a_preview_takes_along_only_what_it_made(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    (tmp_path / "uploads").mkdir()
    (tmp_path / "uploads/logo").write_text("logo")
    swarm.engine_docker(2, "volume", "create", "pr-seed")

    def list_volumes() -> set[str]:
        return set(swarm.engine_docker(2, "volume", "ls", "-q", "-f", "name=pr-").split())

    project = ("-p", "pr-12", "-f", str(tmp_path / "compose.yaml"))
    assert "Stack pr-12 expires at" in swarmd(
        swarm, "up", *project, "-d", "--pull=never", "--ttl=3d"
    )
    assert list_volumes() > {
        "pr-seed",
        "pr-12_data",
        "pr-12_dir.uploads",
        "pr-12_dir.uploads..sent",
    }

    swarmd(swarm, "stack", "ttl", "pr-12", "1s")
    swarm.eventually("the removal ends", lambda: "pr-12_" not in str(swarm.get(1, "/secrets")))
    assert list_volumes() == {"pr-seed"}
    for kind in ("services", "secrets", "networks", "nodes"):
        assert "pr-12_" not in str([found.get("Spec", found) for found in swarm.get(1, f"/{kind}")])
    swarm.engine_docker(2, "volume", "rm", "pr-seed")
