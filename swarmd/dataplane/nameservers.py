"""Reads the host's current name servers from its configuration files."""

from collections.abc import Callable, Sequence
from pathlib import Path

from swarmd.dataplane.dns.upstreams import ENGINE_CONFIG, Upstreams, upstreams

RESOLV_CONF = Path("/etc/resolv.conf")
#: Where systemd-resolved and NetworkManager list their upstream servers, when resolv.conf names only
#: their local stub resolver.
BEHIND = (
    Path("/run/systemd/resolve/resolv.conf"),
    Path("/run/NetworkManager/no-stub-resolv.conf"),
)
_ENGINE_CONFIG = Path(ENGINE_CONFIG)


def nameservers(
    resolv_conf: Path = RESOLV_CONF,
    engine_config: Path = _ENGINE_CONFIG,
    behind: Sequence[Path] = BEHIND,
) -> Callable[[], Upstreams]:
    """Return a function that gives the current name servers; it rereads only after a change."""
    files = (resolv_conf, engine_config, *behind)
    last_stamps: Sequence[object] = ()
    current = Upstreams()

    def read_current() -> Upstreams:
        nonlocal last_stamps, current
        stamps = [_read_stamp(file) for file in files]
        if stamps != last_stamps:
            last_stamps = stamps
            current = upstreams(*map(_read_text, files))
        return current

    return read_current


def _read_stamp(file: Path) -> tuple[int, int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def _read_text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
