"""Describes the rules installed in a container's network namespace, and how to update them.

A container's table has *shared* rules, which translate virtual addresses and are the same for all
containers in the same networks, and *own* rules, which only this container has.
"""

import msgspec

from swarmd.ingress.balance import Family
from swarmd.ingress.udp_flows import has_lost, leading_rules, moved_rules
from swarmd.ingress.virtual_ips.rules import ContainerTable
from swarmd.linux.firewall.ruleset import changes


class Written(msgspec.Struct, frozen=True):
    """The rules that are, or are to be, installed in one container's network namespace."""

    container_id: str
    pid: int
    table: ContainerTable
    #: the conntrack zone for UDP flows whose backend was removed; 0 until there is such a flow
    zone: int = 0
    #: whether the kernel's rules may differ, after a failed write or another program's change
    is_stale: bool = False

    def leading(self, before: Written | None, family: Family) -> str:
        """Return the nft lines that update the rules for moving UDP flows (`ingress.udp_flows`).

        `before` is what the container has now.
        """
        ways = self.table.families[family].ways
        if not (self.zone and ways):
            return ""
        old_table = before.table.families.get(family) if before and before.zone else None
        if old_table is None or not old_table.ways:
            return leading_rules(None, ways, self.zone, family, are_ports=False)
        return moved_rules(old_table.ways, ways, self.zone, family, are_ports=False)

    def is_where(self, other: Written) -> bool:
        """Return whether `other` describes the same network namespace: same container, same pid."""
        return (self.container_id, self.pid) == (other.container_id, other.pid)

    def strands_flows_of(self, before: Written) -> bool:
        """Return whether UDP flows that began under `before` may now go to the wrong place."""
        return self.is_where(before) and (
            has_lost(before.table.ways, self.table.ways)
            or before.table.port_map != self.table.port_map
        )

    def can_wait_for(self, wanted: Written) -> bool:
        """Return whether writing `wanted` may be delayed, because it only adds backends."""
        return not self.is_stale and self.is_where(wanted) and wanted.table.only_adds_to(self.table)

    def kind_of_change(self, wanted: Written) -> tuple[int, ...] | None:
        """Return a key that is equal for containers whose `shared_change` is equal.

        Returns None if rules other than the shared ones must change too.
        """
        if self.is_stale or not self.is_where(wanted):
            return None  # the kernel's rules are unknown
        if self.zone or self.table.is_led:
            return None  # it has rules that move UDP flows or redirect DNS queries
        old = self.table
        new = wanted.table
        # Unchanged rules are reused, so it is enough to compare identities.
        if old.own is not new.own:
            return None
        if old.ipv6 is None and new.ipv6 is None:
            return id(old.shared), id(new.shared)
        if old.ipv6 is None or new.ipv6 is None or old.ipv6.own is not new.ipv6.own:
            return None
        return id(old.shared), id(new.shared), id(old.ipv6.shared), id(new.ipv6.shared)

    def shared_change(self, wanted: Written) -> str:
        """Return the transaction for the rules that other containers have too."""
        pairs = zip(self.table.families.values(), wanted.table.families.values(), strict=True)
        return "".join(changes(old.shared.rules, new.shared.rules) for old, new in pairs)
