"""`swarmd volume pool`: the btrfs file system in which a host keeps mirrored volumes.

A mirrored volume is copied to a second node by btrfs snapshots, so it must be on btrfs.  The pool
is a device or a file that is formatted for this purpose, or the engine's own disk if that is btrfs.
"""

import contextlib
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import click

from swarmd.cli.command import LazyGroup, Parsed, Session, command
from swarmd.client import http
from swarmd.errors import InvalidArgumentError, NotPermittedError, PreconditionError
from swarmd.lib.golang import size_bytes, size_text
from swarmd.lib.printable import one_line
lazy from swarmd.linux.storage import pool_setup
lazy from swarmd.linux.storage.pool import inspect_pool
lazy from swarmd.model.storage.pool_growth import choose_requested_size, count_reserve
lazy from swarmd.ports.pool import PoolInfo

pool = LazyGroup(
    "pool",
    {
        "create": ("swarmd.cli.commands.volume.pool:create", "Make the pool of a device or a file"),
        "grow": ("swarmd.cli.commands.volume.pool:grow", "Enlarge the pool, or that of any node"),
        "rm": ("swarmd.cli.commands.volume.pool:rm", "Remove an empty pool"),
        "show": ("swarmd.cli.commands.volume.pool:show", "Show the pool, and what it holds"),
    },
    "Manage this host's pool for mirrored volumes",
)

_FILE_COST = (
    "The file's space is taken from the engine's disk now. In it, a database makes about half as "
    "many commits a second, so prefer a device of its own."
)
_NAME_NODE = "name the node, as in `swarmd volume pool grow NODE`"
_HAS_ROOM = (
    "It has room for its data and a restore, so it has not grown. Give --size to enlarge it."
)
_size_option = click.option(
    "--size", type=Parsed("bytes", size_bytes), help='Size of the pool\'s file ("20G")'
)


@contextlib.contextmanager
def _open_engine_root(session: Session, *words: str, size: int | None = None) -> Iterator[Path]:
    """Yield the data directory of the engine, which has to run on this host.

    `words` and `size` are the subcommand as the user typed it, so that an error can suggest it.
    """
    session.pin_host()
    flags = () if size is None else ("--size", _format_size(size))
    command_line = one_line(shlex.join(("sudo", "swarmd", "volume", "pool", *words, *flags)))
    alternative = f", or {_NAME_NODE}" if words == ("grow",) else ""
    if not session.client.host.startswith("unix://"):
        raise PreconditionError(
            f"a pool belongs to one host: log in there, and run `{command_line}`{alternative}"
        )
    if os.geteuid():
        raise NotPermittedError(
            f"only root can see or change the pool: run `{command_line}`{alternative}"
        )
    root = Path(session.client.get("/info")["DockerRootDir"])
    if not (root / "volumes").is_dir():
        raise PreconditionError(
            f"the engine's directory {root} is not here: run this on its host{alternative}"
        )
    try:
        yield root
    except OSError as error:
        raise PreconditionError(f"could not read or change the pool: {error}") from error


def _format_size(size: int) -> str:
    """Format the size in the largest unit that divides it exactly."""
    units = (("T", 1 << 40), ("G", 1 << 30), ("M", 1 << 20))
    return next((f"{size // unit}{name}" for name, unit in units if not size % unit), str(size))


@command("create", "[DEVICE]", count=(0, 1))
@_size_option
def create(session: Session, args: list[str], *, size: int | None) -> None:
    """Give this host a pool for mirrored volumes, on an empty device or in a file of --size.

    It is formatted with btrfs, mounted, and added to /etc/fstab.  An engine whose disk is btrfs needs
    none.  No volume enters the pool until its service has --mirror.
    """
    if bool(args) == (size is not None):
        raise InvalidArgumentError("name an empty device, or give --size for a file, such as 20G")
    with _open_engine_root(session, "create", *args, size=size) as root:
        if size is None:
            pool_setup.create_on_device(root, Path(args[0]))
        else:
            pool_setup.create_in_file(root, size)
        _print_state(root)
    if size is not None:
        click.echo(_FILE_COST)


@command("show")
def show(session: Session, _args: list[str]) -> None:
    """Show this host's pool, and what it holds."""
    with _open_engine_root(session, "show") as root:
        _print_state(root)
        click.echo(one_line(f"Volumes: {', '.join(pool_setup.list_volumes(root)) or 'none'}"))
        slots = pool_setup.list_snapshot_slots(root)
        click.echo(one_line(f"Snapshots of: {', '.join(slots) or 'none'}"))
        for path in pool_setup.list_orphans(root):
            click.echo(one_line(f"No volume leads to {path}."))


@command("grow", "[NODE]", count=(0, 1))
@_size_option
def grow(session: Session, args: list[str], *, size: int | None) -> None:
    """Enlarge the pool of a node, or else that of this host, while it is in use.

    A file grows to --size.  Without that, it gets room for its data and a restore, and leaves a
    fifth of its disk free.  A pool on a device fills that, once you have enlarged it.
    """
    if args:
        _grow_on_node(session.client, args[0], size)
        return
    with _open_engine_root(session, "grow", size=size) as root:
        info = inspect_pool(root)
        if info is None:
            raise PreconditionError(f"this host has no pool: {_NAME_NODE}")
        _check_usable(info)
        new_size = choose_requested_size(info, size)
        pool_setup.grow(root, new_size)
        _print_state(root)
    file = info.file
    if size is None and file and new_size == file.size_bytes and not file.unfinished_bytes:
        click.echo(_HAS_ROOM)


def _grow_on_node(client: http.Client, node: str, size: int | None) -> None:
    if size == 0:
        raise InvalidArgumentError("a pool cannot shrink: give a larger --size, or none")
    answer = client.post(http.path("swarmd", "pools", node, "grow"), {"SizeBytes": size})
    grown = cast("http.Json", answer)
    free = size_text(grown["FreeBytes"])
    total = size_text(grown["TotalBytes"])
    click.echo(one_line(f"In the pool of {grown['Hostname']}, {free} of {total} are free."))
    if size is None and not grown["HasGrown"]:
        click.echo(_HAS_ROOM)


@command("rm")
def rm(session: Session, _args: list[str]) -> None:
    """Remove this host's pool, if it holds nothing."""
    with _open_engine_root(session, "rm") as root:
        state = session.client.fetch_swarm_info()["LocalNodeState"]
        pool_setup.remove(root, is_in_swarm=state != "inactive")
    click.echo("This host has no pool now.")


def _check_usable(info: PoolInfo) -> None:
    if info.problem:
        raise PreconditionError(f"this host cannot mirror: {info.problem.removesuffix(' there')}")


def _print_state(root: Path) -> None:
    info = inspect_pool(root)
    if info is None:
        pool_setup.check_programs()
        raise PreconditionError("this host has no pool: run `swarmd volume pool create --size 20G`")
    _check_usable(info)
    used = info.space.used_bytes
    total = info.space.total_bytes
    place = info.path if info.is_separate else f"{info.path}, on the engine's own disk"
    click.echo(
        one_line(f"The pool is {place}: {size_text(total - used)} of {size_text(total)} are free.")
    )
    if info.file and info.file.grows:
        reserve = size_text(count_reserve(info.file.disk))
        click.echo(f"It grows by itself, and leaves {reserve} of its disk free.")
