"""The helpers of `test_images` that other tests use too."""

import contextlib
from collections.abc import Iterator

from tests.real.swarm import RealSwarm


@contextlib.contextmanager
def _containerd_store(swarm: RealSwarm, host: str) -> Iterator[None]:
    settings = swarm.lab.host_folder(host) / "containerd-store.json"
    settings.write_text('{"features": {"containerd-snapshotter": true}}')

    def restart_engine(*command: str) -> None:
        swarm.lab.stop_engine(host)
        swarm.lab.run(host, command)
        swarm.lab.start_engine(host)

    restart_engine("install", "-D", str(settings), "/etc/docker/daemon.json")
    try:
        yield
    finally:
        swarm.empty()
        restart_engine("rm", "/etc/docker/daemon.json")
