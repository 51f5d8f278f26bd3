"""Shares the room in the table of routes among the stacks.  Nodes get the table as one message."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TypeVar

_Key = TypeVar("_Key")

#: A message has at most 16 MiB.  The rest is for certificates that change meanwhile.
TABLE_BYTES = 12 << 20
#: For the names of the hosts that are left out.
NAMES_BYTES = 1 << 20


def left_out(stacks: Mapping[str, Mapping[_Key, int]], free: int = TABLE_BYTES) -> Iterator[_Key]:
    """The hosts without room, given the bytes of each stack's hosts, the oldest first.

    Each stack is sure of an equal share, and larger ones get what smaller ones leave.  A host goes
    as a whole: otherwise an open route could get the requests of a guarded one.
    """
    for number, hosts in enumerate(sorted(stacks.values(), key=lambda sizes: sum(sizes.values()))):
        share = free // (len(stacks) - number)
        for host, size in hosts.items():
            if size > share:
                yield host
            else:
                share = share - size
                free = free - size


def reserved(stacks: Mapping[str, Iterable[str]], out: Collection[str]) -> tuple[str, ...]:
    """Those of the hosts in `out` that the table names, so that no wildcard gets their requests."""
    names = {stack: {h: len(h) + 2 for h in hosts if h in out} for stack, hosts in stacks.items()}
    nameless = set(left_out(names, NAMES_BYTES))
    return tuple(host for hosts in names.values() for host in hosts if host not in nameless)
