"""The helpers of `test_write_cost` that other tests use too."""

from swarmd.daemon.daemon import Daemon
from tests.unit.daemon.asking import ask


async def create(daemon: Daemon, name: str) -> None:
    spec = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    }
    await ask(daemon, "service_create", body=spec)
