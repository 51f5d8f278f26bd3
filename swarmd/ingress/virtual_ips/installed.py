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
    #: conntrack zone for UDP flows whose backend was removed; 0 = there was no such flow yet
    zone: int = 0
    #: the kernel may differ: another program wrote there, or a write failed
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
        """Whether the new table can wait, because the current one still works."""
        return not self.is_stale and self.is_where(wanted) and wanted.table.only_adds_to(self.table)

    def kind_of_change(self, wanted: "Written") -> tuple[int, ...] | None:
        """A key that is equal for equal `shared_change`s; None if other rules must change too."""
        if self.is_stale or self.zone or self.table.is_led or not self.is_where(wanted):
            return None
        old = self.table
        new = wanted.table
        old6 = old.ipv6
        new6 = new.ipv6
        if old.own is not new.own or (old6 and old6.own) is not (new6 and new6.own):
            return None
        return id(old.shared), id(new.shared), id(old6 and old6.shared), id(new6 and new6.shared)

    def shared_change(self, wanted: "Written") -> str:
        """The transaction for the rules that other containers have too."""
        pairs = zip(self.table.families.values(), wanted.table.families.values(), strict=True)
        return "".join(changes(old.shared.rules, new.shared.rules) for old, new in pairs)
