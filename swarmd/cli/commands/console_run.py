"""Runs `swarmd console`: prints its links, opens the browser, and handles signals."""

import asyncio
import contextlib
import logging
import os
import pwd
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator

import click

from swarmd.console.main import bind, serving, tls_context
from swarmd.console.sessions import LINK_S


def for_owner(
    host: str, listen: tuple[str, int], *, opens_browser: bool, catalogue: str = ""
) -> None:
    """Serve the console on the loopback for the local user, who logs in by a one-time link."""
    listener = bind(*listen)
    address = _format_address(listener)
    port = listener.getsockname()[1]

    async def serve() -> None:
        async with serving(host, listener, owner=_get_owner_name(), catalogue=catalogue) as access:

            def link() -> str:
                return f"http://{address}/#login={access.new_link()}"

            click.echo(
                f"This link logs you in once, within {LINK_S // 60} minutes:\n\n    {link()}\n"
            )
            click.echo(
                f"From another machine, first run: ssh -L {port}:{address} {socket.gethostname()}"
            )
            if sys.stdin.isatty():
                click.echo("Press Enter for a new link, Ctrl-C to stop.")
                _on_enter(lambda: click.echo(f"    {link()}"))
            with _open_browser(link) if opens_browser else contextlib.nullcontext():
                await _wait_until_stopped()

    asyncio.run(serve())


def for_users(
    host: str, listen: tuple[str, int], certificate: str, key: str, catalogue: str = ""
) -> None:
    """Serve the console over TLS for the swarm's users, who log in with their passwords."""
    tls = tls_context(certificate, key)
    listener = bind(*listen)

    async def serve() -> None:
        async with serving(host, listener, owner=None, tls=tls, catalogue=catalogue):
            click.echo(f"The console listens on https://{_format_address(listener)}/")
            click.echo("To add a user, run: swarmd user create --role ROLE NAME")
            await _wait_until_stopped()

    asyncio.run(serve())


def _format_address(listener: socket.socket) -> str:
    host, port = listener.getsockname()[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _get_owner_name() -> str:
    try:
        return os.environ.get("SUDO_USER") or pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def _on_enter(call: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()
    # In a background process, ignoring SIGTTIN makes a read fail instead of suspending the process.
    signal.signal(signal.SIGTTIN, signal.SIG_IGN)

    def read() -> None:
        with contextlib.suppress(OSError):
            if sys.stdin.readline():
                call()
                return
        loop.remove_reader(sys.stdin)

    loop.add_reader(sys.stdin, read)


@contextlib.contextmanager
def _open_browser(link: Callable[[], str]) -> Iterator[None]:
    """Open a link through a private file, because every user can read a browser's command line."""
    is_mac = sys.platform == "darwin"
    opener = shutil.which("open" if is_mac else "xdg-open")
    has_screen = is_mac or os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
    if opener is None or not has_screen:
        yield
        return
    with tempfile.NamedTemporaryFile("w", prefix="swarmd-console-", suffix=".html") as file:
        file.write(f'<!doctype html><meta http-equiv="refresh" content="0;url={link()}">')
        file.flush()
        null = subprocess.DEVNULL
        subprocess.Popen(
            [opener, file.name], stdin=null, stdout=null, stderr=null, start_new_session=True
        )
        yield


async def _wait_until_stopped() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    await stopped.wait()
