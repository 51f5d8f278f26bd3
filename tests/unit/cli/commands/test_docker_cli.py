"""Commands that the docker command carries out."""

import os
import subprocess
import sys
from pathlib import Path


def test_exec_becomes_the_docker_command_on_swarmd_s_socket(tmp_path: Path) -> None:
    docker = tmp_path / "docker"
    docker.write_text("#!/bin/sh\nprintf '<%s>' \"$@\"; exit 7\n")
    docker.chmod(0o755)
    command = [
        sys.executable,
        "-m",
        "swarmd",
        "-H",
        "unix:///s.sock",
        "exec",
        "-it",
        "web.2",
        "ls",
        "-l",
    ]
    path = f"{tmp_path}:{os.environ['PATH']}"
    ran = subprocess.run(
        command, env={**os.environ, "PATH": path}, capture_output=True, text=True, check=False
    )
    assert (ran.returncode, ran.stdout) == (7, "<--host><unix:///s.sock><exec><-it><web.2><ls><-l>")
    command[command.index("exec")] = "top"  # exec does without it
    ran = subprocess.run(
        command, env={**os.environ, "PATH": "/nowhere"}, capture_output=True, text=True, check=False
    )
    assert (ran.returncode, ran.stdout) == (1, "")
    assert "needs the docker command: install it" in ran.stderr
    ran = subprocess.run(command[:6], capture_output=True, text=True, check=False)
    assert (ran.returncode, "name a service or a task" in ran.stderr) == (1, True)
