"""Describes the rules installed in a container's network namespace, and how to update them."""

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

    def leading(self, before: "Written | None", family: Family) -> str:
        """Return the nft lines that update the table of `ingress.udp_flows` from `before`."""
        ways = self.table.families[family].ways
        if not (self.zone and ways):
            return ""
        known = before.table.families.get(family) if before and before.zone else None
        if known is None or not known.ways:
            return leading_rules(None, ways, self.zone, family, are_ports=False)
        return moved_rules(known.ways, ways, self.zone, family, are_ports=False)

    def is_where(self, other: "Written") -> bool:
        """Return whether both describe the same network namespace."""
        return (self.container_id, self.pid) == (other.container_id, other.pid)

    def strands_flows_of(self, before: "Written") -> bool:
        """Return whether UDP flows that began under `before` may now go to the wrong place."""
        return self.is_where(before) and (
            has_lost(before.table.ways, self.table.ways)
            or before.table.port_map != self.table.port_map
        )

    def can_wait_for(self, wanted: "Written") -> bool:
        """Return whether the new table can wait, because the current one still works."""
        return not self.is_stale and self.is_where(wanted) and wanted.table.only_adds_to(self.table)

    def kind_of_change(self, wanted: "Written") -> tuple[int, ...] | None:
        """Return a key that is equal for containers whose `shared_change` is equal.

        Returns None if rules other than the shared ones must change too.
        """
        if self.is_stale or self.zone or self.table.is_led or not self.is_where(wanted):
            return None
        old = self.table
        new = wanted.table
        old_ipv6 = old.ipv6
        new_ipv6 = new.ipv6
        if old.own is not new.own or (old_ipv6 and old_ipv6.own) is not (new_ipv6 and new_ipv6.own):
            return None
        return (
            id(old.shared),
            id(new.shared),
            id(old_ipv6 and old_ipv6.shared),
            id(new_ipv6 and new_ipv6.shared),
        )

    def shared_change(self, wanted: "Written") -> str:
        """Return the transaction for the rules that other containers have too."""
        pairs = zip(self.table.families.values(), wanted.table.families.values(), strict=True)
        return "".join(changes(old.shared.rules, new.shared.rules) for old, new in pairs)
