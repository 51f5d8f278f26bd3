"""Writes only the differences of nftables tables, so that no packet is lost.

`linux.firewall.ruleset` computes them.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence

from swarmd.linux.firewall.ruleset import Table, changes, read_table, replacement, with_old_sets
from swarmd.ports import Kernel

log = logging.getLogger(__name__)


class TableWriter:
    """Writes nftables tables on this host, or in the network namespace of a process."""

    def __init__(self, kernel: Kernel, *, pid: int = 0, written: Sequence[Table] = ()) -> None:
        self._kernel = kernel
        self._pid = pid
        #: The tables as last written, by name, or None if they must be read from the kernel.
        self._written: dict[str, Table] | None = {table.name: table for table in written}

    def forget(self) -> None:
        """Make the next write read the tables first: another program may have changed them."""
        self._written = None

    async def write(
        self,
        wanted: Sequence[Table],
        also: str = "",
        also_anew: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        """Write the differences to `wanted`, if any, in one transaction.  Raises OSError.

        `also` is appended to the transaction.  If the kernel's state is unknown, the result of
        `also_anew` is appended instead.
        """
        known = self._written
        self._written = None
        needs_repair = True
        if known is not None:
            text = "".join(changes(known.get(table.name), table) for table in wanted) + also
            needs_repair = bool(await self._try_transaction(text))
        if needs_repair:
            await self._repair(wanted, await also_anew() if also_anew else "")
        self._written = {table.name: table for table in wanted}

    async def _repair(self, wanted: Sequence[Table], also: str) -> None:
        listed = [
            read_table(table.name, await list_table(self._kernel, table.name, pid=self._pid))
            for table in wanted
        ]
        intermediate = list(map(with_old_sets, listed, wanted))
        reason = await self._try_transaction("".join(map(changes, listed, intermediate)) + also)
        if not reason:
            reason = await self._try_transaction("".join(map(changes, intermediate, wanted)))
        # The hook of a chain and the type of a set cannot change, so such a table is replaced.
        if reason:
            await self._kernel.nft("".join(map(replacement, wanted)) + also, pid=self._pid)
            log.info("replaced nftables tables that could not be changed", extra={"reason": reason})

    async def _try_transaction(self, text: str) -> str:
        """Run a transaction, and return why the kernel refused it, or "" if it succeeded."""
        try:
            if text:
                await self._kernel.nft(text, pid=self._pid)
        except (ProcessLookupError, TimeoutError):
            raise
        except OSError as error:
            return str(error)
        return ""


async def list_set(kernel: Kernel, table: str, name: str, *, pid: int = 0) -> frozenset[str] | None:
    """Return the elements of a set, or None if there is no such set."""
    found = read_table(table, await _run_listing(kernel, pid, "list", "set", *table.split(), name))
    return frozenset(found.sets[name].elements) if found else None


async def list_table(kernel: Kernel, name: str, *options: str, pid: int = 0) -> str:
    """Return a table as nft prints it, without counter values, or "" if it does not exist."""
    return await _run_listing(kernel, pid, *options, "list", "table", *name.split())


async def _run_listing(kernel: Kernel, pid: int, *words: str) -> str:
    enter = ("nsenter", "-t", str(pid), "-n", "--") if pid else ()
    try:
        return await kernel.output(*enter, "nft", "-ys", *words)
    except TimeoutError:
        raise  # the table may well exist
    except OSError:
        return ""
