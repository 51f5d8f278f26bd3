"""Reads the host's current name servers from its configuration files."""

from collections.abc import Callable, Sequence
from pathlib import Path

from swarmd.dataplane.dns.upstreams import ENGINE_CONFIG, Upstreams, upstreams

RESOLV_CONF = Path("/etc/resolv.conf")
#: Where systemd-resolved and NetworkManager keep the servers that they ask, if resolv.conf names them.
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
    seen: Sequence[object] = ()
    known = Upstreams()

    def now() -> Upstreams:
        nonlocal seen, known
        stamps = [_stamp(file) for file in files]
        if stamps != seen:
            seen = stamps
            known = upstreams(*map(_text, files))
        return known

    return now


def _stamp(file: Path) -> tuple[int, int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
