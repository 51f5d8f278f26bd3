"""The helpers of `test_bad_up` that other tests use too."""

import os
import subprocess
import sys
from pathlib import Path

from tests.real.swarm import RealSwarm


def run(swarm: RealSwarm, folder: Path, line: str, status: int = 0, **variables: str) -> str:
    variables |= {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}",
        "COMPOSE_PROJECT_NAME": "safe",
    }
    command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, *line.split()]
    done = subprocess.run(
        command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    print(f"$ swarmd {line}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
    assert done.returncode == status
    return done.stdout + done.stderr
