"""Detects a kernel without IPv6 NAT, so that its containers keep their virtual IPv4 addresses."""

import logging
from collections.abc import Callable

from msgspec.structs import replace

from swarmd.ingress.balance import IPV4, IPV6, Family
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import Kernel

log = logging.getLogger(__name__)

_NO_IPV6_NAT_MESSAGE = (
    "containers on this node cannot use virtual IPv6 addresses: nftables has no IPv6 NAT; "
    "install the kernel's netfilter modules for IPv6"
)
_PROBE_TARGETS = {IPV4: "192.0.2.1", IPV6: "2001:db8::1"}


class IPv6Nat:
    """Whether this node's kernel can translate virtual IPv6 addresses; assumed until a `check`."""

    def __init__(self, kernel: Kernel, on_change: Callable[[], None] = lambda: None) -> None:
        self._kernel = kernel
        self._on_change = on_change
        #: the message for a kernel without IPv6 NAT, or "" if it has it
        self.problem = ""

    @property
    def warnings(self) -> tuple[str, ...]:
        """The problem as `docker info` shows it."""
        return (f"WARNING: {self.problem}",) if self.problem else ()

    def usable(self, plane: DataPlane) -> DataPlane:
        """Return the plane without the virtual addresses that this node cannot translate."""
        if not self.problem:
            return plane
        services = tuple(
            replace(
                service,
                networks=tuple(replace(part, has_ipv6_vip=False) for part in service.networks),
            )
            if any(part.has_ipv6_vip for part in service.networks)
            else service
            for service in plane.services
        )
        return replace(plane, services=services)

    async def check(self) -> bool:
        """Ask the kernel, without changing its rules.  Returns whether `problem` changed."""
        try:
            reason = await self._probe_error(IPV6)
            is_unchanged = bool(reason) == bool(self.problem)
            if is_unchanged:
                return False
            # If the probe fails for IPv4 too, the cause is not a lack of IPv6 NAT.
            if reason and await self._probe_error(IPV4):
                return False
        except TimeoutError:
            return False
        if reason:
            log.warning("this node cannot use virtual IPv6 addresses", extra={"reason": reason})
        self.problem = _NO_IPV6_NAT_MESSAGE if reason else ""
        self._on_change()
        return True

    async def _probe_error(self, family: Family) -> str:
        """Dry-run NAT rules of this family; return nft's error, or "" if it accepts them."""
        try:
            await self._kernel.feed(_probe_ruleset(family), "nft", "--check", "-f", "-")
        except TimeoutError:
            raise
        except OSError as error:
            return str(error)
        return ""


def _probe_ruleset(family: Family) -> str:
    """Return a table that needs the same modules of this family as a container's."""
    table = f"{family.keyword} swarmd_probe"
    return (
        f"add table {table}\n"
        f"add chain {table} asking {{ type nat hook output priority 0; }}\n"
        f"add rule {table} asking ct state new dnat to {_PROBE_TARGETS[family]}\n"
        f"add chain {table} refuse {{ type filter hook output priority 0; }}\n"
        f"add rule {table} refuse reject\n"
    )
