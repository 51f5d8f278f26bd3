"""Published ports and limits of connections.  In version 0.2.0 a port was on all addresses."""

from collections.abc import Collection, Iterator
from typing import Any

from swarmd.ingress import entry_rules
from swarmd.ingress.balance import IPV4
from swarmd.linux.firewall.ruleset import Chain
from swarmd.model.networking.dataplane_diff import Difference, Revised
from swarmd.net.connection_limits import Quota, QuotaEntry
from swarmd.ports import Kernel
from swarmd.ports.kernel import HeldPort

_ANY_ADDRESS = {False: "0.0.0.0", True: "::"}  # noqa: S104


def unserved(numbers: Collection[int]) -> Iterator[Chain]:
    """Return the chains that turn off connection tracking for UDP ports without a backend."""
    return entry_rules.unserved(dict.fromkeys(numbers, ()), IPV4)


def hold_port(self: Kernel, protocol: str, port: int, *, is_ipv6: bool = False) -> HeldPort:
    """Bind a port of all addresses of a family without serving it."""
    return self.hold_port(protocol, port, _ANY_ADDRESS[is_ipv6])


def is_port_served(self: Kernel, protocol: str, port: int, *, is_ipv6: bool = False) -> bool:
    """Whether a program has bound the port on an address of a family."""
    return self.is_port_served(protocol, port, _ANY_ADDRESS[is_ipv6])


def note_difference(
    old: tuple[Any, ...], new: tuple[Any, ...], difference: Difference[Any]
) -> None:
    """Spare `differing` the comparison.  Plain tuples cannot keep the note, and are compared."""
    if isinstance(old, Revised) and isinstance(new, Revised):
        new.follows = old.mark
        new.difference = difference


def init_quota_entry(self: QuotaEntry) -> None:
    """Make an entry that a full quota refuses, because no connection could be closed for it."""
    QuotaEntry.__init__(self, lambda: None)

    def take(quota: Quota, who: str) -> bool:
        self.leave()
        is_full = (
            len(quota._entries.get(who, ())) >= quota._max_per_peer
            or quota._total == quota._max_total
        )
        return not is_full and QuotaEntry.take(self, quota, who)

    vars(self)["take"] = take


def enter_quota(self: Quota, who: str) -> bool:
    """Count a connection of `who`; False, without counting it, if a limit is reached."""
    entry = QuotaEntry.__new__(QuotaEntry)
    init_quota_entry(entry)
    return entry.take(self, who)


def leave_quota(self: Quota, who: str) -> None:
    """Release one connection of `who`."""
    self._entries[who][-1].leave()
