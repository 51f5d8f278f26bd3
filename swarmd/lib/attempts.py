"""Limits failed logins.  It does no I/O, and times are in seconds."""

from swarmd.lib.clients import network_of

#: A client may fail this many times within `ATTEMPTS_S`.
MAX_ATTEMPTS = 5
ATTEMPTS_S = 60


class Attempts:
    """Limits failed logins by client address.  A limit by name would let anybody lock users out."""

    def __init__(self) -> None:
        #: The client and the time of each attempt that still counts.
        self._recent: list[tuple[str, float]] = []

    def admit(self, address: str, now: float) -> bool:
        """Count an attempt before it is checked.  False if the address has had too many."""
        self._recent = [(other, at) for other, at in self._recent if at > now - ATTEMPTS_S]
        client = network_of(address)
        if sum(other == client for other, _ in self._recent) >= MAX_ATTEMPTS:
            return False
        self._recent.append((client, now))
        return True

    def withdraw(self, address: str, admitted_at: float) -> None:
        """Stop counting the attempt made at `admitted_at`.  Earlier failures still count."""
        attempt = (network_of(address), admitted_at)
        if attempt in self._recent:
            self._recent.remove(attempt)
