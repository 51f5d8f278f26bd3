"""Requests to a task's own server, from inside its network namespace."""

from typing import Protocol

import msgspec

from swarmd.ports.clock import Seconds


class ProbeRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One probe of one container."""

    container_id: str
    pid: int
    address: str
    port: int
    #: http | https | tcp
    scheme: str
    path: str = "/"
    #: "Name: value"
    headers: tuple[str, ...] = ()
    timeout_s: Seconds


class TaskProbes(Protocol):
    """Probes containers of this host."""

    async def ask(self, request: ProbeRequest) -> str:
        """Return why the probe failed, with no text from the task, or "" if it passed.

        Raises ProcessLookupError if the process is not the container's any more, and OSError if
        this host cannot make the probe.
        """

    async def is_idle(self, pid: int) -> bool:
        """Whether the process's container is known to have no clients."""
