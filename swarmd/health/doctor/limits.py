"""Reads from /proc how close the host is to its limits."""

from collections.abc import Callable
from pathlib import Path

from swarmd.health.doctor.facts import Limit, Limits

_PROC = Path("/proc")


def limits(proc: Path = _PROC) -> Limits:
    """Read the limits that the kernel exposes.  Inside a container only some are visible."""

    def read_if_visible(read: Callable[[Path], Limit | None]) -> Limit | None:
        try:
            return read(proc)
        except OSError:
            return None

    return Limits(
        open_files=read_if_visible(_read_open_files),
        connections=read_if_visible(_read_connections),
        neighbours=read_if_visible(_read_neighbours),
    )


def _read_open_files(proc: Path) -> Limit:
    _, _, columns = (proc / "self/limits").read_text().partition("Max open files")
    soft_limit = columns.split()[0]
    open_count = len(list((proc / "self/fd").iterdir()))
    return Limit(open_count, int(soft_limit))


def _read_connections(proc: Path) -> Limit | None:
    folder = proc / "sys/net/netfilter"
    used, maximum = (
        int((folder / f"nf_conntrack_{name}").read_text()) for name in ("count", "max")
    )
    return Limit(used, maximum) if maximum else None


def _read_neighbours(proc: Path) -> Limit | None:
    """Return the usage of the ARP table, but only if it has overflowed.

    The count alone says little, because it includes swarmd's permanent entries, which have no
    limit.
    """
    names, *rows = map(str.split, (proc / "net/stat/arp_cache").read_text().splitlines())
    processors = [dict(zip(names, row, strict=False)) for row in rows]
    if not any(int(processor.get("table_fulls", "0"), 16) for processor in processors):
        return None
    hard_limit = (proc / "sys/net/ipv4/neigh/default/gc_thresh3").read_text()
    return Limit(int(processors[0]["entries"], 16), int(hard_limit))
