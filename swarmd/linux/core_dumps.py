"""Disables core dumps, which would write keys and secrets to disk."""

import contextlib
lazy import resource
lazy from pathlib import Path


def dump_no_core() -> None:
    """Disable core dumps for this process.

    The limit is one byte rather than 0.  When the kernel pipes dumps to a program, it ignores a
    limit of 0, and so does Debian's systemd-coredump.  A limit of 1 means "no dump" in both cases
    (Linux, fs/coredump.c).
    """
    try:
        resource.setrlimit(resource.RLIMIT_CORE, (1, 1))
    except ModuleNotFoundError:  # Only Unix has `resource`, and such a limit.
        return
    except ValueError:
        # After `ulimit -c 0` only root may raise the limit.  Exclude all memory from dumps instead.
        with contextlib.suppress(OSError):  # Only Linux has this file.
            Path("/proc/self/coredump_filter").write_text("0", encoding="ascii")
