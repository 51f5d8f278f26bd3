"""A preview with a generated secret and a followed tag, on a worker of version 0.3.0."""

import json

import pytest

from tests.real.api.helpers.swarmd_command import read, swarmd
from tests.real.registry import PASSWORD, USER, registry
from tests.real.services.helpers.follow_image import push
from tests.real.versions import LEVEL_8, SOURCE, unpacked

pytestmark = pytest.mark.real


@pytest.fixture
def swarm(hosts, tmp_path_factory):
    hosts.reset()
    hosts.daemons[3].source = unpacked(LEVEL_8 / SOURCE, tmp_path_factory.mktemp("release"))
    hosts.form(managers=1)
    yield hosts
    hosts.daemons[3].source = None


def test_it_gets_the_secret_and_the_image_and_keeps_its_volume(swarm, tmp_path):
    with registry(swarm, tmp_path) as address:
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        swarmd(swarm, "registry", "login", "-u", USER, "--password-stdin", address, data=PASSWORD)
        db = {
            "image": f"{address}/db:1",
            "stop_signal": "SIGKILL",
            "secrets": ["key"],
            "volumes": ["data:/data"],
            "deploy": {
                "labels": {"swarmd.follow-image": "* * * * *"},
                "placement": {"constraints": [f"node.hostname=={swarm.host(3)}"]},
                "update_config": {"monitor": "1s"},
            },
        }
        secrets = {"key": {"x-swarmd-generate": "password"}}
        file = tmp_path / "compose.yaml"
        file.write_text(
            json.dumps({"services": {"db": db}, "volumes": {"data": {}}, "secrets": secrets})
        )
        push(swarm, db["image"], "sleep 1000")
        swarmd(swarm, "up", "-p", "pr-1", "-f", str(file), "--ttl=1h")
        push(swarm, db["image"], "sleep 2000")
        swarm.eventually(
            "the new image runs", lambda: "sleep 2000" in swarm.engine_docker(3, "ps"), 150
        )
    password = read(swarm, "pr-1_db", "/run/secrets/key")

    # The worker does not tell who created a volume.
    swarmd(swarm, "stack", "ttl", "pr-1", "1s")
    swarm.eventually("the removal ends", lambda: not swarm.daemons[1].get("/swarmd/expiries"))
    assert "except for volume pr-1_data" in swarmd(swarm, "history")
    assert "pr-1_data" in swarm.engine_docker(3, "volume", "ls")
    assert swarmd(swarm, "secret", "reveal", "pr-1_key").strip() == password

    # It would pass on the template as the password.
    file.write_text(
        json.dumps(
            {
                "secrets": secrets,
                "services": {
                    "db": db | {"volumes": [], "labels": {"swarmd.command-secrets": "yes"}}
                },
            }
        )
    )
    swarmd(swarm, "stack", "deploy", "-d", "--resolve-image=never", "-c", str(file), "pr-2")
    swarm.eventually("it gets no task", lambda: "too old" in str(swarm.get(1, "/tasks")))
    swarm.empty()
    assert not swarm.get(1, "/secrets")
