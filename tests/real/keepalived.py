"""The builds of keepalived that the tests run: the installed one, and Debian 13's."""

import shlex
from pathlib import Path

NEWER = Path(__file__).parents[2] / ".keepalived"
BUILDS = ("installed", "debian-13")


def select_build(build: str) -> str:
    """Shell commands after which `keepalived` is that build.  They need a mount namespace."""
    if build == "installed":
        return "true"
    assert (NEWER / "bin/keepalived").exists(), "run `make .keepalived/bin/keepalived`"
    folder = shlex.quote(str(NEWER))
    # It does not start without the list of its build's options, which it reads from there.
    return f"mount --bind {folder}/root/etc/keepalived /etc/keepalived; PATH={folder}/bin:$PATH"
