"""The second recording of a version: one manager with a stack, secrets, configs and autolock.

The stack is deployed twice by that version's own CLI, with new secrets and configs each time.
The first deployment ends up in the snapshot, the second in the journal.
"""

import os
import subprocess
import sys
from pathlib import Path

from tests.real.registry import PASSWORD, USER, registry
from tests.real.swarm import COMMAND_S, SLEEP, RealSwarm
from tools.lab.unix_http import call

RECEIVER = "json://127.0.0.1:9/hook"
_STACK = """
services:
  web:
    image: busybox
    command: sleep 3600
    init: true
    secrets: [{{source: password{n}, target: password, mode: 0400}}]
    configs: [{{source: site{n}, target: /site.conf}}]
secrets:
  password{n}: {{file: shop_password{n}}}
configs:
  site{n}: {{file: shop_site{n}}}
"""
_TARGETS = ("swarm", "nodes", "services", "tasks", "secrets", "configs")
_STACK_TARGETS = (
    "swarmd/stacks",
    "swarmd/stacks/shop/revisions",
    "swarmd/stacks/shop/revisions/1",
    "swarmd/stacks/shop/diff",
    "swarmd/users",
)


def data_of(name: str) -> bytes:
    """The data of the secret or config with this name."""
    return f"data of {name}".encode()


def take_snapshot(swarm: RealSwarm) -> None:
    """What follows is in the journal behind it."""
    swarm.docker(1, "swarm", "update", "--snapshot-interval", "10")
    for number in range(12):
        swarm.docker(1, "node", "update", "--label-add", f"write={number}", swarm.host(1))
    snapshot = swarm.lab.host_folder(swarm.host(1)) / "swarmd" / "raft" / "snapshot"
    swarm.eventually("a snapshot is taken", snapshot.exists)
    swarm.docker(1, "swarm", "update", "--snapshot-interval", "10000")


def use_stack(swarm: RealSwarm, code: Path) -> list[str]:
    """Use the features, and return the API paths that show the result."""
    targets = [*_TARGETS]
    swarm.form(managers=1)
    swarm.docker(1, "swarm", "update", "--autolock")
    targets.append("swarm/unlockkey")
    _deploy(swarm, code, 1)
    swarm.docker(1, "secret", "create", "removed", str(code / "stack.yml"))
    take_snapshot(swarm)
    swarm.docker(1, "secret", "rm", "removed")
    _deploy(swarm, code, 2)
    swarm.eventually(
        "the update completes",
        lambda: '"State": "completed"' in swarm.docker(1, "service", "inspect", "shop_web"),
    )
    _cli(swarm, code, "user", "create", "--password-stdin", "ada", stdin=b"only for this test")
    targets += _STACK_TARGETS
    _cli(swarm, code, "user", "update", "--role", "operate", "ada")
    (task,) = swarm.settled("shop_web", 1)
    terminal = f"/swarmd/tasks/{task.task_id}/terminal"
    assert call(swarm.daemons[1].socket_path, "POST", terminal, longest_s=COMMAND_S).status == 204
    _use_access_and_backups(swarm, code)
    targets += [f"swarmd/{kind}" for kind in ("quotas", "tokens", "logins", "operations")]
    return targets


def _use_access_and_backups(swarm: RealSwarm, code: Path) -> None:
    """A quota, a token, a login, a receiver, and a routed slot that was backed up and restored."""

    def run(command: str, *argv: str, stdin: bytes = b"") -> None:
        _cli(swarm, code, *command.split(), *argv, stdin=stdin)

    run("stack limit shop --tasks 10")
    run("token create --role deploy --stack shop --grant port=8088 ci")
    with registry(swarm, code) as address:
        run(f"registry login -u {USER} --password-stdin {address}", stdin=PASSWORD.encode())
    run(f"notify add ops {RECEIVER}")
    (code / "backups").mkdir()
    run("secret create backup_password -", stdin=data_of("backup_password"))
    run("swarm update --backup-secret backup_password --backup-to", str(code / "backups"))
    flags = "--mount source=data,target=/data,per=slot --route db.test:80 --backup @yearly"
    run(f"service create -d --no-resolve-image --name db {flags}", *SLEEP)
    (task,) = swarm.settled("db", 1)
    swarm.docker(1, "exec", task.container_id, "touch", "/data/row")
    run("volume backup db")
    run("volume restore db.1")
    swarm.settled("db", 1)


def _deploy(swarm: RealSwarm, code: Path, number: int) -> None:
    for name in (f"shop_password{number}", f"shop_site{number}"):
        (code / name).write_bytes(data_of(name))
    (code / "stack.yml").write_text(_STACK.format(n=number))
    _cli(swarm, code, "stack", "deploy", "--resolve-image=never", "-c", "stack.yml", "shop")
    swarm.settled("shop_web", 1)


def _cli(swarm: RealSwarm, code: Path, *argv: str, stdin: bytes = b"") -> None:
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, *argv]
    env = {**os.environ, "PYTHONPATH": str(code)}
    subprocess.run(command, cwd=code, env=env, input=stdin, timeout=COMMAND_S, check=True)
