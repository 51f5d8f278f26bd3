"""Reads swarmd's tables from the kernel in a normal form: equal rules give equal text."""

from collections.abc import Iterable

from swarmd.ingress.lingering import FLOWS, listed_backends
from swarmd.ingress.marks import TABLE
from swarmd.net.table_writer import list_table
from swarmd.ports import Kernel


async def listed_tables(kernel: Kernel, families: Iterable[str], *, pid: int = 0) -> str:
    """List swarmd's tables on this host, or in the network namespace of `pid`.

    A missing table adds no text.
    """
    try:
        texts = [await list_table(kernel, f"{family} {TABLE}", pid=pid) for family in families]
        # Without the elements: sockets come and go there all the time.
        if flows := await list_table(kernel, f"ip {FLOWS}", "--terse", pid=pid):
            texts += flows, *sorted(await listed_backends(kernel, pid=pid) or ())
    except TimeoutError:
        return ""  # The text only decides whether a repair is reported.
    return "\n".join(texts)
