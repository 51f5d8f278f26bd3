"""Reads swarmd's tables from the kernel in a normal form: equal rules give equal text."""

from collections.abc import Collection

from swarmd.ingress.balance import IPV4, IPV6
from swarmd.ingress.marks import TABLE
from swarmd.ingress.udp_flows import flows_table, listed_backends
from swarmd.linux.firewall.table_writer import list_table
from swarmd.ports import Kernel


async def listed_tables(
    kernel: Kernel, families: Collection[str], *, pid: int = 0, with_flows: bool = True
) -> str:
    """List swarmd's tables on this host, or in the network namespace of `pid`.

    A missing table adds no text.
    """
    try:
        texts = [await list_table(kernel, f"{family} {TABLE}", pid=pid) for family in families]
        if not with_flows:
            return "\n".join(texts)
        # List the flow tables without their elements, which change with every socket.
        listed_families = (IPV4, IPV6) if pid and IPV6.keyword in families else (IPV4,)
        for family in listed_families:
            if flows := await list_table(kernel, flows_table(family), "--terse", pid=pid):
                backends = await listed_backends(kernel, family, pid=pid)
                texts.append(flows)
                texts.extend(sorted(backends or ()))
    except TimeoutError:
        return ""  # The text only decides whether a repair is reported.
    return "\n".join(texts)
