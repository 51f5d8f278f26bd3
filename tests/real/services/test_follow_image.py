"""Services follow their tags in a real registry that wants a password."""

import json
import subprocess
import sys

import pytest

from tests.real.registry import PASSWORD, USER, registry
from tests.real.services.helpers.follow_image import push
from tests.real.stacks.helpers.bad_up import run

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

NAMES = ("good", "bad")


def write_project(folder, address):
    deploy = {"labels": {"swarmd.follow-image": "* * * * *"}, "update_config": {"monitor": "3s"}}
    services = {
        name: {"image": f"{address}/{name}:1", "stop_signal": "SIGKILL", "deploy": deploy}
        for name in NAMES
    }
    (folder / "compose.yml").write_text(json.dumps({"services": services}))


def test_a_good_image_goes_live_and_a_bad_one_is_taken_back_for_good(swarm, tmp_path):
    def versions(name):
        return swarm.daemons[1].get(f"/swarmd/services/safe_{name}/versions")

    def list_digests(version):
        return [versions(name)[version]["Image"].partition("@")[2] for name in NAMES]

    with registry(swarm, tmp_path) as address:
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        login = f"-m swarmd -H {swarm.daemons[1].url} registry login -u {USER} --password-stdin"
        subprocess.run(
            [sys.executable, *login.split(), address], input=PASSWORD.encode(), check=True
        )
        try:
            _, old = (push(swarm, f"{address}/{name}:1", "sleep 1000") for name in NAMES)
            write_project(tmp_path, address)
            run(swarm, tmp_path, "up")
            good = push(swarm, f"{address}/good:1", "sleep 2000")
            bad = push(swarm, f"{address}/bad:1", "false")
            swarm.eventually(
                "the bad image is rejected",
                lambda: versions("bad")["Following"]["Rejected"] == [bad],
                150,
            )
            swarm.eventually("the good one works", lambda: list_digests("LastGood") == [good, old])
            for name in NAMES:
                swarm.settled(f"safe_{name}", 1)
            assert run(swarm, tmp_path, "status").count("safe_bad failed, and is rolled back") == 1
            assert list_digests("Current") == [good, old]
            assert run(swarm, tmp_path, "history safe_bad").count("is not tried again") == 1
        finally:
            run(swarm, tmp_path, f"registry logout {address}")

    run(swarm, tmp_path, "service update -d --follow-image @daily safe_good")
    swarm.eventually(
        "the registry is missed", lambda: "connection refused" in run(swarm, tmp_path, "status")
    )
