"""Writes only the differences of nftables tables, so that no packet is lost.

`linux.firewall.ruleset` computes the differences.  If the kernel refuses a change, the writer reads
the tables from the kernel and tries again.  It replaces a table only as a last resort.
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

        `also` is further text for the same transaction, such as changes to objects that the tables
        do not describe.  It assumes that the last write still holds.  If the kernel's state is
        unknown, `also_anew` is called to compute that text from scratch.
        """
        last_written = self._written
        self._written = None
        needs_repair = True
        if last_written is not None:
            text = "".join(changes(last_written.get(table.name), table) for table in wanted)
            refusal = await self._try_transaction(text + also)
            needs_repair = refusal != ""
        if needs_repair:
            extra_text = await also_anew() if also_anew else ""
            await self._repair(wanted, extra_text)
        self._written = {table.name: table for table in wanted}

    async def _repair(self, wanted: Sequence[Table], extra_text: str) -> None:
        """Read the tables from the kernel, and change them in two transactions.

        The first one adds what is new, and keeps the old sets.  The second one deletes those sets.
        """
        listed = [
            read_table(table.name, await list_table(self._kernel, table.name, pid=self._pid))
            for table in wanted
        ]
        intermediate = [with_old_sets(old, new) for old, new in zip(listed, wanted, strict=True)]
        refusal = await self._try_transaction(_join_changes(listed, intermediate) + extra_text)
        if not refusal:
            refusal = await self._try_transaction(_join_changes(intermediate, wanted))
        # The hook of a chain and the type of a set cannot change, so such a table is replaced.
        if refusal:
            await self._kernel.nft("".join(map(replacement, wanted)) + extra_text, pid=self._pid)
            log.info(
                "replaced nftables tables that could not be changed", extra={"reason": refusal}
            )

    async def _try_transaction(self, text: str) -> str:
        """Run a transaction, and return why the kernel refused it, or "" if it succeeded."""
        try:
            if text:
                await self._kernel.nft(text, pid=self._pid)
        except ProcessLookupError, TimeoutError:
            raise
        except OSError as error:
            return str(error)
        return ""


def _join_changes(before: Sequence[Table | None], after: Sequence[Table]) -> str:
    return "".join(changes(old, new) for old, new in zip(before, after, strict=True))


async def list_set(kernel: Kernel, table: str, name: str, *, pid: int = 0) -> frozenset[str] | None:
    """Return the elements of a set, or None if there is no such set."""
    listed = read_table(table, await _run_listing(kernel, pid, "list", "set", *table.split(), name))
    return frozenset(listed.sets[name].elements) if listed else None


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
