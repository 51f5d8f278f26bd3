"""Helper processes that outlive the daemon: how it starts them, and how they give up their rights."""

import os
import resource
import sys

from swarmd.ports import Kernel

#: uid and gid of `nobody`.
_NOBODY = 65534
#: Where systemd runs, it would end what swarmd has started when that is restarted.
_APART = (
    *("systemd-run", "--quiet", "--collect", "--service-type=forking"),
    *("--property=LimitNOFILE=1048576", "--property=OOMScoreAdjust=-500"),
)


def own_command(*words: str) -> tuple[str, ...]:
    """The command line that runs this installation's `swarmd` with these words."""
    is_packaged = getattr(sys, "frozen", False)
    return (sys.executable, *(() if is_packaged else ("-P", "-m", "swarmd")), *words)


async def start_apart(kernel: Kernel, *words: str, description: str, restart: str = "no") -> None:
    """Run a command that calls `detach`, as a unit of its own under systemd.  Raises OSError."""
    await kernel.output(*await apart(kernel, description, restart), *own_command(*words))


async def apart(kernel: Kernel, description: str, restart: str = "no") -> tuple[str, ...]:
    """The words before a command that forks, which give it a unit of its own under systemd."""
    is_systemd = not await kernel.run("test", "-d", "/run/systemd/system")
    unit = (*_APART, "--description", description, f"--property=Restart={restart}", "--")
    return unit if is_systemd else ()


def detach() -> None:
    """Go on in the background, with as many sockets as the system allows and no rights."""
    if os.fork():
        os._exit(0)
    os.setsid()
    os.chdir("/")
    nothing = os.open(os.devnull, os.O_RDWR)
    # Errors go into systemd's journal, if it has started us.
    for number in (0, 1) if "JOURNAL_STREAM" in os.environ else (0, 1, 2):
        os.dup2(nothing, number)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    os.setgroups([])
    os.setgid(_NOBODY)
    os.setuid(_NOBODY)
