"""`swarmd exec`, `cp`, `stats` and `top`: run the docker CLI against swarmd's socket.

Through that socket they reach the containers of all nodes, as in `swarmd exec web.2 sh`.
"""

import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any
lazy import subprocess
lazy import tempfile

import click

from swarmd.cli.command import Session
from swarmd.cli.commands._old_api import API_VARIABLE, fetch_old_version
from swarmd.cli.commands.stats import is_available, show
from swarmd.client.http import local_host
from swarmd.errors import InvalidArgumentError, PreconditionError
lazy from swarmd.cli.commands.daily.target import fetch_container_name, find_task
lazy from swarmd.client import https
lazy from swarmd.linux.ca_roots import read_roots

_SHELLS = ("sh", "ash", "bash", "dash", "zsh")


class Passed(click.Command):
    """A command that passes all its arguments to the docker CLI, including `--help`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Keep the arguments unparsed."""
        ctx.args = list(args)
        return ctx.args

    def invoke(self, ctx: click.Context) -> Any:
        """Run the docker CLI.  Raises PreconditionError if it is missing."""
        session: Session = ctx.obj
        if self.name == "top" and not ctx.args:  # Compose allows this, but Docker does not.
            raise InvalidArgumentError("name a service or a task, as in `swarmd top web`")
        args = _resolve_services(
            session, str(self.name), ctx.args
        )  # This may select another swarm.
        if self.name == "cp" and "--help" not in ctx.args and session.client.is_limited():
            raise PreconditionError(  # docker would only say that the path is missing
                "`swarmd cp` needs the role administer: pipe the data through `swarmd exec`"
            )
        program = shutil.which("docker")
        if program is None:
            raise PreconditionError(
                f"`swarmd {self.name}` needs the docker command: install it (`apt install docker-cli`, "
                "or docker.io before Debian 13)"
            )
        if not os.environ.get(API_VARIABLE) and (version := fetch_old_version(session.client)):
            os.environ[API_VARIABLE] = version
        flags = ["-it"] if self.name == "exec" and wants_terminal(ctx.args) else []
        command = [str(self.name), *flags, *args]
        if session.host.startswith("https://"):
            with tempfile.TemporaryDirectory() as folder:
                argv = ["docker", *_remote_flags(session.host, Path(folder)), *command]
                return _wait_for_exit(subprocess.Popen(argv, executable=program))
        host = local_host(session.host)
        argv = ["docker", "--host", host, *command]
        if host != session.host:  # The tunnel to the host would end with this process.
            return _wait_for_exit(subprocess.Popen(argv, executable=program))
        return os.execv(program, argv)


def _resolve_services(session: Session, verb: str, args: list[str]) -> list[str]:
    """Replace the project's services by their containers in the arguments of `cp`, `top`, `stats`."""
    resolved = []
    for position, arg in enumerate(args):
        name, colon, rest = arg.partition(":")
        is_container = {"cp": bool(colon), "top": position == 0, "stats": True}.get(verb)
        is_name = is_container and name[:1].isalnum()
        task = find_task(session, name, accepts_stopped=True) if is_name else None
        resolved.append(fetch_container_name(session, task) + colon + rest if task else arg)
    return resolved


def _remote_flags(host: str, folder: Path) -> list[str]:
    """Return docker's flags to verify the server and send the token.  Their files go in `folder`."""
    server = https.server_at(host)
    headers = {"Authorization": f"Bearer {https.token(host)}"}
    (folder / "config.json").write_text(json.dumps({"HttpHeaders": headers}))
    # docker connects by the host's name, so the server may present the operator's certificate.
    roots = folder / "ca.pem"
    roots.write_bytes(f"{server.root}\n".encode() + read_roots())
    name, port = server.address
    address = f"tcp://[{name}]:{port}" if ":" in name else f"tcp://{name}:{port}"
    tls = ("--tlsverify", f"--tlscacert={roots}", "--tlscert=", "--tlskey=")
    return ["--config", str(folder), "--host", address, *tls]


def _wait_for_exit(docker: subprocess.Popen[bytes]) -> int:
    """Wait for docker to exit, and return its status as a shell reports it.

    Meanwhile this process only keeps the tunnel or the temporary files alive.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the terminal sends it to docker, too
    signal.signal(signal.SIGTERM, lambda *_: docker.terminate())
    status = docker.wait()
    return status if status >= 0 else 128 - status


def wants_terminal(args: list[str]) -> bool:
    """Whether a person asks for just a shell, which without `-it` would exit at once."""
    is_shell = len(args) == 2 and args[1].rpartition("/")[2] in _SHELLS
    return is_shell and os.isatty(0) and os.isatty(1)


class Stats(Passed):
    """Shows the whole swarm if a manager is asked for no container."""

    def invoke(self, ctx: click.Context) -> Any:
        """Print the swarm's usage, or else run the docker CLI."""
        session: Session = ctx.obj
        if ctx.args in ([], ["--no-stream"]) and is_available(session.client):
            return show(session.client, is_once=bool(ctx.args))
        return super().invoke(ctx)


exec_, cp, top = (Passed(name, add_help_option=False) for name in ("exec", "cp", "top"))
stats = Stats("stats", add_help_option=False)
