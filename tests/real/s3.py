"""An S3 server on the host outside a lab's swarm: `rclone serve s3`, with the bucket in a folder."""

import contextlib
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.real.swarm import RealSwarm

RCLONE = Path(__file__).parents[2] / ".rclone" / "bin" / "rclone"


class Keys(NamedTuple):
    """The only keys that the server takes."""

    key_id: str
    secret: str

    def list_variables(self) -> list[str]:
        return [f"AWS_ACCESS_KEY_ID={self.key_id}", f"AWS_SECRET_ACCESS_KEY={self.secret}"]


KEYS = Keys("swarmd-tests", "not-a-real-secret")


class Store(NamedTuple):
    """What `--backup-to` and `--backup-secret` need."""

    location: str
    secret_file: Path


@contextlib.contextmanager
def s3(swarm: RealSwarm, folder: Path) -> Iterator[Store]:
    variables = [f"RESTIC_PASSWORD={secrets.token_hex(32)}", *KEYS.list_variables()]
    (folder / "store.env").write_text("".join(f"{line}\n" for line in variables))
    with serve_bucket(swarm, folder, KEYS) as location:
        yield Store(location, folder / "store.env")


@contextlib.contextmanager
def serve_bucket(swarm: RealSwarm, folder: Path, keys: Keys) -> Iterator[str]:
    """Yield its location.  To serve the folder again with other keys revokes the former ones."""
    if not RCLONE.exists():
        pytest.fail("no rclone to serve S3: install micromamba, and run `make .rclone/bin/rclone`")
    outside = swarm.numbers[-1] + 1
    host = swarm.host(outside)
    address = f"{swarm.ip(outside)}:9000"
    (folder / "buckets" / "backups").mkdir(parents=True, exist_ok=True)
    flags = (f"--addr={address}", f"--auth-key={keys.key_id},{keys.secret}", "--config=/dev/null")
    argv = [str(RCLONE), "serve", "s3", *flags, str(folder / "buckets")]
    with (folder / "s3.log").open("a") as output:
        server = swarm.lab.popen(host, argv, output=output.fileno())
        try:
            wait = ["curl", "-s", "--noproxy", "*", "--retry-connrefused", "--retry", "9"]
            swarm.lab.run(host, [*wait, f"http://{address}/"])
            yield f"s3:http://{address}/backups"
        finally:
            server.terminate()
            server.wait()
