"""An S3 server on the host outside a lab's swarm: `rclone serve s3`, with the bucket in a folder."""

import contextlib
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.real.swarm import RealSwarm

RCLONE = Path(__file__).parents[2] / ".rclone" / "bin" / "rclone"
_KEY, _SECRET = "swarmd-tests", "not-a-real-secret"


class Store(NamedTuple):
    """What `--backup-to` and `--backup-secret` need."""

    location: str
    secret_file: Path


@contextlib.contextmanager
def s3(swarm: RealSwarm, folder: Path) -> Iterator[Store]:
    if not RCLONE.exists():
        pytest.fail("no rclone to serve S3: install micromamba, and run `make .rclone/bin/rclone`")
    outside = swarm.numbers[-1] + 1
    host, address = swarm.host(outside), f"{swarm.ip(outside)}:9000"
    (folder / "buckets" / "backups").mkdir(parents=True)
    (folder / "store.env").write_text(
        f"RESTIC_PASSWORD={secrets.token_hex(32)}\n"
        f"AWS_ACCESS_KEY_ID={_KEY}\nAWS_SECRET_ACCESS_KEY={_SECRET}\n"
    )
    flags = (f"--addr={address}", f"--auth-key={_KEY},{_SECRET}", "--config=/dev/null")
    argv = [str(RCLONE), "serve", "s3", *flags, str(folder / "buckets")]
    with (folder / "s3.log").open("w") as output:
        server = swarm.lab.popen(host, argv, output=output.fileno())
        try:
            wait = ["curl", "-s", "--noproxy", "*", "--retry-connrefused", "--retry", "9"]
            swarm.lab.run(host, [*wait, f"http://{address}/"])
            yield Store(f"s3:http://{address}/backups", folder / "store.env")
        finally:
            server.terminate()
            server.wait()
