"""`swarmd exec`: acts like `docker compose exec` for a service, or `docker exec` for a container."""

import contextlib
import os
import shutil
from collections.abc import Mapping
from typing import Any

import click

from swarmd.cli.command import TYPED, Session, command, repeated, switch
from swarmd.cli.commands import docker_cli
from swarmd.cli.flags import parse
from swarmd.client.files import text
from swarmd.client.http import Client, Json, path
from swarmd.client.polling import poll
from swarmd.errors import InvalidArgumentError, UnavailableError
lazy from swarmd.cli.commands.daily import terminal
lazy from swarmd.cli.commands.daily.target import fetch_container_name, find_task, warn

#: The engine may store the exit code a moment after the output has ended.
_EXIT_TIMEOUT_S = 5.0
_POLL_INTERVAL_S = 0.05


@command("exec", "SERVICE|CONTAINER COMMAND [ARG...]", count=(2, None), is_interspersed=False)
@switch("-d", "--detach", text="Run the command in the background")
@click.option("--detach-keys", default="", help="The keys that detach from the command")
@switch("--dry-run", text="Only check that the service or container is there")
@repeated("-e", "--env", text="Set environment variables")
@repeated("--env-file", text="Read environment variables from a file")
@click.option("--index", type=int, default=0, help="The replica of the service")
@switch("-i", "--interactive", default=None, text="Keep stdin open (default true for a service)")
@switch("-T", "--no-tty", "--no-TTY", "no_tty", text="Allocate no terminal")
@switch("--privileged", text="Give extended privileges to the command")
@switch("-t", "--tty", default=None, text="Allocate a terminal (for a service, if you have one)")
@click.option("-u", "--user", default="", help="Run the command as this user")
@click.option("-w", "--workdir", default="", help="Run the command in this directory")
def exec_(session: Session, args: list[str], /, **flags: Any) -> Any:
    """Run a command in a service of the project, or in a task or container on any node.

    `swarmd exec db psql` works as in Compose, and `swarmd exec -it shop_db.1 psql` as in Docker.
    """
    task = find_task(session, args[0], flags["index"])
    if task is None and flags["index"]:
        raise InvalidArgumentError(f"{args[0]} is no service of a project here: leave out --index")
    if flags["dry_run"]:
        if task is None:
            session.client.get(path("containers", args[0], "json"))
        warn(f"Would run {args[1]} in {args[0]}")
        return 0
    if task is None and shutil.which("docker") and not flags["no_tty"]:
        ctx = click.get_current_context()  # docker has settings of its own, such as detachKeys
        return docker_cli.exec_.invoke(docker_cli.exec_.make_context("exec", ctx.meta[TYPED], ctx))
    if task is None and not docker_cli.wants_terminal(args):
        # For a container Docker's defaults apply: without the flags, no input and no terminal.
        flags["interactive"] = bool(flags["interactive"])
        flags["tty"] = bool(flags["tty"])
    body = _build_body(args[1:], flags)
    if task:
        args[0] = fetch_container_name(session, task)
    return _execute(session.client, args[0], body)


def _build_body(argv: list[str], flags: Mapping[str, Any]) -> Json:
    is_attached = not flags["detach"]
    # `interactive` is None if the flag was not given, and the default is then to keep stdin open.
    has_input = is_attached and flags["interactive"] is not False
    has_tty = terminal.choose_tty(
        is_asked=flags["tty"], is_refused=flags["no_tty"], has_input=has_input
    )
    env_from_files = [
        line for file in flags["env_file"] for line in parse.env_file(text(file), file, os.environ)
    ]
    return {
        "Cmd": argv,
        "Env": [*env_from_files, *(parse.env(entry, os.environ) for entry in flags["env"])],
        "User": flags["user"],
        "WorkingDir": flags["workdir"],
        "Privileged": flags["privileged"],
        "DetachKeys": flags["detach_keys"],
        "Tty": has_tty,
        "ConsoleSize": terminal.read_size() if has_tty else None,
        "AttachStdin": has_input,
        "AttachStdout": is_attached,
        "AttachStderr": is_attached,
    }


def _execute(client: Client, container: str, body: Json) -> int:
    created = client.post(path("containers", container, "exec"), body)
    assert isinstance(created, dict)
    exec_path = path("exec", created["Id"])
    has_tty = body["Tty"]
    has_input = body["AttachStdin"]
    if not body["AttachStdout"]:
        client.post(f"{exec_path}/start", {"Detach": True, "Tty": has_tty})
        return 0
    start = {"Tty": has_tty, "ConsoleSize": body["ConsoleSize"]}
    with contextlib.ExitStack() as stack:
        duplex, output = stack.enter_context(client.upgrade(f"{exec_path}/start", body=start))
        if has_tty:
            stack.enter_context(
                terminal.lend_terminal(client, f"{exec_path}/resize", has_input=has_input)
            )
        terminal.relay(duplex, output, has_tty=has_tty, has_input=has_input)
    for state in poll(
        lambda: client.get(f"{exec_path}/json"),
        interval_s=_POLL_INTERVAL_S,
        timeout_s=_EXIT_TIMEOUT_S,
        advice="The command may have run: check its result before you repeat it",
        max_outage_s=0,  # the node that does not answer may have cut the output short
    ):
        if not state["Running"] and state["ExitCode"] is not None:
            return int(state["ExitCode"])
    raise UnavailableError(
        f"the connection has ended, but the command still runs in {container}: check its result "
        "before you repeat it"
    )
