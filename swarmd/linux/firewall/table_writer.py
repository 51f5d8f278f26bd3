"""Writes tables of nftables by their differences, so that no packet is lost (`linux.firewall.ruleset`)."""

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
        #: by name; None = the kernel has to be asked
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
        if known is None or await self._refusal(
            "".join(changes(known.get(table.name), table) for table in wanted) + also
        ):
            await self._repair(wanted, await also_anew() if also_anew else "")
        self._written = {table.name: table for table in wanted}

    async def _repair(self, wanted: Sequence[Table], also: str) -> None:
        listed = [
            read_table(table.name, await list_table(self._kernel, table.name, pid=self._pid))
            for table in wanted
        ]
        between = list(map(with_old_sets, listed, wanted))
        reason = await self._refusal("".join(map(changes, listed, between)) + also)
        # The hook of a chain and the type of a set cannot change.
        if reason := reason or await self._refusal("".join(map(changes, between, wanted))):
            await self._kernel.nft("".join(map(replacement, wanted)) + also, pid=self._pid)
            log.info("replaced nftables tables that could not be changed", extra={"reason": reason})

    async def _refusal(self, text: str) -> str:
        """Runs a transaction.  Returns why the kernel refused it; empty if it did not."""
        try:
            if text:
                await self._kernel.nft(text, pid=self._pid)
        except (ProcessLookupError, TimeoutError):
            raise
        except OSError as error:
            return str(error)
        return ""


async def list_set(kernel: Kernel, table: str, name: str, *, pid: int = 0) -> frozenset[str] | None:
    """The elements of a set; None if there is no such set."""
    found = read_table(table, await _listed(kernel, pid, "list", "set", *table.split(), name))
    return frozenset(found.sets[name].elements) if found else None


async def list_table(kernel: Kernel, name: str, *options: str, pid: int = 0) -> str:
    """A table as nft prints it, without the values of counters; empty if there is none."""
    return await _listed(kernel, pid, *options, "list", "table", *name.split())


async def _listed(kernel: Kernel, pid: int, *words: str) -> str:
    enter = ("nsenter", "-t", str(pid), "-n", "--") if pid else ()
    try:
        return await kernel.output(*enter, "nft", "-ys", *words)
    except TimeoutError:
        raise  # the table may well exist
    except OSError:
        return ""
