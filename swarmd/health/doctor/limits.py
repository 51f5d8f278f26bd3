"""Reads from /proc how close the host is to its limits."""

from collections.abc import Callable
from pathlib import Path

from swarmd.health.doctor.facts import Limit, Limits

_PROC = Path("/proc")


def limits(proc: Path = _PROC) -> Limits:
    """Read the limits that the kernel exposes.  Inside a container only some are visible."""

    def known(read: Callable[[Path], Limit | None]) -> Limit | None:
        try:
            return read(proc)
        except OSError:
            return None

    return Limits(
        open_files=known(_open_files),
        connections=known(_connections),
        neighbours=known(_neighbours),
    )


def _open_files(proc: Path) -> Limit:
    soft = (proc / "self/limits").read_text().partition("Max open files")[2].split()[0]
    return Limit(len(list((proc / "self/fd").iterdir())), int(soft))


def _connections(proc: Path) -> Limit | None:
    folder = proc / "sys/net/netfilter"
    used, most = (int((folder / f"nf_conntrack_{n}").read_text()) for n in ("count", "max"))
    return Limit(used, most) if most else None


def _neighbours(proc: Path) -> Limit | None:
    """The count alone says little: it includes swarmd's permanent entries, which have no limit."""
    names, *rows = map(str.split, (proc / "net/stat/arp_cache").read_text().splitlines())
    processors = [dict(zip(names, row, strict=False)) for row in rows]
    if not any(int(processor.get("table_fulls", "0"), 16) for processor in processors):
        return None
    most = (proc / "sys/net/ipv4/neigh/default/gc_thresh3").read_text()
    return Limit(int(processors[0]["entries"], 16), int(most))
