"""`swarmd front` and `swarmd context`: make the docker command see the swarm without `-H`.

`front on` puts swarmd "in front of" the engine: swarmd then answers on Docker's own socket, for all
users and containers of the host.  `front_units` has the systemd units for that.  `context` only
creates a docker context for the current user.
"""

import contextlib
import os
import pwd
import re
import shutil
import signal
from collections.abc import Iterable, Mapping
from pathlib import Path
lazy import subprocess

import click

from swarmd.cli.command import Session, SeveralError, command
from swarmd.cli.commands._old_api import describe_old_version, fetch_old_version
from swarmd.cli.format.tables import Json
from swarmd.client.http import Client, resolve_host
from swarmd.defaults import API_HOST
from swarmd.errors import NotPermittedError, PreconditionError, SwarmError, UnavailableError
lazy from swarmd.cli.commands.front_units import (
    DOCKER,
    DROP_INS,
    FALLBACK,
    NAMES,
    SCRIPT,
    SOCKET,
    units,
)

_UNITS = Path("/etc/systemd/system")
_PROXIES = ("/usr/lib/systemd/systemd-socket-proxyd", "/lib/systemd/systemd-socket-proxyd")
#: A request needs a timeout, because a socket that is held open but not served never answers.
_TIMEOUT_S = 10.0
_CONTEXT = "swarmd"


@command("on")
def on(session: Session, args: list[str]) -> None:
    """Let swarmd answer on Docker's socket.

    The docker command, and whatever has /var/run/docker.sock mounted, then sees the swarm as well.
    The engine does not restart, nor does any container.  While swarmd does not run, the engine is
    reached as before.
    """
    del session, args
    _check_systemd()
    _check_engine()
    proxy = next((proxy for proxy in _PROXIES if Path(proxy).exists()), "")
    if not proxy:
        raise PreconditionError("systemd-socket-proxyd is missing: install systemd's package")
    _ignore_interrupts()
    try:
        for name, text in units(str(_UNITS), proxy).items():
            _write(_UNITS / name, text)
        _systemctl("daemon-reload")
        # This is a single job for systemd, which completes it even if this process dies.
        _systemctl("restart", "swarmd.service")
        _check_swarmd()
    except (SwarmError, OSError) as error:
        try:
            _undo()
        except (SwarmError, OSError) as undo_error:
            raise SeveralError([error, undo_error]) from error
        raise
    click.echo(
        f"swarmd answers on {DOCKER}: the docker command sees the swarm. `swarmd front off` undoes it."
    )
    _print_holders("can control the swarm once they are restarted")


@command("off")
def off(session: Session, args: list[str]) -> None:
    """Give Docker's socket back to the engine."""
    del session, args
    _check_systemd()
    if not (_UNITS / SCRIPT).exists():
        click.echo("swarmd is not in front of the engine: nothing to do.")
        return
    _ignore_interrupts()
    _undo()
    click.echo("The engine answers on its own socket again.")
    _print_holders("may get no answer on it until they are restarted")


@command("context")
def context(session: Session, args: list[str]) -> None:
    """Make the docker command see the swarm, for this user alone.

    Creates and selects a docker context for swarmd; `docker context use default` switches back.
    """
    del args
    if shutil.which("docker") is None:
        raise PreconditionError(
            "there is no docker command here: install docker.io or docker-ce-cli"
        )
    host = session.client.host
    user = _get_user_name()
    if host.startswith("https://"):
        raise PreconditionError(
            "a docker context cannot hold a token: ask for the archive of `swarmd user context`"
        )
    _check_access(session.client, user)
    host = resolve_host(host)
    if re.fullmatch("ssh://[^/]+/?", host):
        # Without a path, docker would reach the engine there.
        host = host.rstrip("/") + API_HOST.removeprefix("unix://")
    verb = "create" if _run("docker", "context", "inspect", _CONTEXT).returncode else "update"
    _run_checked("docker", "context", verb, _CONTEXT, "--docker", f"host={host}")
    _run_checked("docker", "context", "use", _CONTEXT)
    click.echo(
        f"The docker command of {user} sees the swarm. `docker context use default` undoes it."
    )
    for line in remarks(os.environ, user):
        click.echo(line, err=True)
    if version := fetch_old_version(session.client):
        click.echo(describe_old_version(version), err=True)


def remarks(environment: Mapping[str, str], user: str) -> list[str]:
    """Return warnings if a variable overrides the context, or sudo made it for another user."""
    warnings = [
        f"{name} is set and overrides the context: unset it."
        for name in ("DOCKER_HOST", "DOCKER_CONTEXT")
        if environment.get(name)
    ]
    caller = environment.get("SUDO_USER", user)
    if caller != user:
        warnings.append(
            f"The docker command of {caller} does not: run `swarmd context` without sudo as that "
            "user."
        )
    return warnings


def holders(containers: Iterable[Json]) -> list[str]:
    """Return the names of the containers that mount Docker's socket."""
    return sorted(
        container["Names"][0].removeprefix("/")
        for container in containers
        if any(mount.get("Source") in (DOCKER, f"/var{DOCKER}") for mount in container["Mounts"])
    )


def _get_user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def _check_access(client: Client, user: str) -> None:
    """Raise SwarmError, with a remedy, if the docker command would get no answer."""
    try:
        client.get("/version")
    except UnavailableError as error:
        path = client.host.removeprefix("unix://")
        if isinstance(error.__cause__, PermissionError) and path != client.host:
            raise NotPermittedError(way_in(path, Path(path).group(), user)) from error
        raise


def way_in(path: str, group: str, user: str) -> str:
    """Return advice on how `user` can get access to the socket at `path`, which `group` owns."""
    refused = f"{user} may not use {path}, and neither may the docker command of {user}: "
    if group == "root":
        return f"{refused}only root has access. Use `sudo swarmd context` and `sudo docker`"
    return f"{refused}let root run `usermod -aG {group} {user}`, log in again, and repeat this"


def _check_systemd() -> None:
    if os.geteuid():
        raise PreconditionError("this changes the host: run it as root")
    if not Path("/run/systemd/system").exists():
        raise PreconditionError(
            "this needs systemd, which does not run here: use `swarmd context` instead"
        )


def _check_engine() -> None:
    """Raises PreconditionError if systemd could not keep Docker's socket alive."""
    if _run("systemctl", "cat", "swarmd.service").returncode:
        raise PreconditionError("systemd does not know swarmd.service: install the package first")
    if Path(DOCKER).is_symlink():
        raise PreconditionError(
            f"{DOCKER} is a link to {Path(DOCKER).resolve()}, not Docker Engine's socket: use "
            "`swarmd context`"
        )
    try:
        Client(f"unix://{DOCKER}", _TIMEOUT_S).get("/version")
    except (SwarmError, OSError) as error:
        raise PreconditionError(
            f"no engine answers on {DOCKER}, where the docker command connects: {error}. Start it "
            "there, or use `swarmd context`"
        ) from error
    if _run("systemctl", "is-active", "docker.service").returncode:
        raise PreconditionError(
            "the engine does not run as systemd's docker.service, which would tell swarmd when its "
            "socket changes: use `swarmd context`"
        )


def _check_swarmd() -> None:
    if not Client(f"unix://{DOCKER}", _TIMEOUT_S).is_swarmd():
        raise UnavailableError(
            f"swarmd did not take over {DOCKER}, and the engine has it again: `journalctl -u swarmd` "
            "says why"
        )


def _ignore_interrupts() -> None:
    """Ignore Ctrl-C and a lost terminal, in this process and in each systemctl that it runs."""
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)


def _write(path: Path, text: str) -> None:
    """Write a file atomically.  Only root may change it, whatever the umask is."""
    path.parent.mkdir(mode=0o755, exist_ok=True)
    temporary = path.with_name(f".{path.name}.half")
    temporary.touch(mode=0o644)
    temporary.write_text(text)
    temporary.replace(path)


def _undo() -> None:
    """Remove the units, even a partial installation.  Docker's socket is served after each step."""
    if (_UNITS / SCRIPT).exists():
        _run_checked("/bin/sh", str(_UNITS / SCRIPT), "ends")
    for name in reversed(DROP_INS):
        (_UNITS / name).unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # The folder may also hold an administrator's files.
            (_UNITS / name).parent.rmdir()
    _systemctl("daemon-reload")
    _run("systemctl", "stop", SOCKET, FALLBACK)
    # Restart swarmd, which still holds the socket, and reaches the engine by a link that is about
    # to be removed.
    restarted = _run("systemctl", "try-restart", "swarmd.service")
    for name in NAMES:
        Path("/run", name).unlink(missing_ok=True)
    for name in (SOCKET, FALLBACK, SCRIPT):
        (_UNITS / name).unlink(missing_ok=True)
    _systemctl("daemon-reload")
    _raise_if_failed(restarted)


def _print_holders(consequence: str) -> None:
    """Print the containers that mount Docker's socket, which keep the old socket until restarted."""
    with contextlib.suppress(SwarmError, OSError):  # without an engine, no container runs
        container_names = holders(Client(f"unix://{DOCKER}", _TIMEOUT_S).list("/containers/json"))
        if container_names:
            click.echo(
                f"These containers have it mounted, and {consequence}: {', '.join(container_names)}"
            )


def _systemctl(*argv: str) -> None:
    _run_checked("systemctl", *argv)


def _run_checked(*argv: str) -> None:
    _raise_if_failed(_run(*argv))


def _raise_if_failed(process: subprocess.CompletedProcess[str]) -> None:
    if process.returncode:
        raise UnavailableError(f"{' '.join(process.args)}: {process.stderr.strip() or 'it failed'}")


def _run(*argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=False)
