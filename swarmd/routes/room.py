"""Shares the room in the table of routes among the stacks.  Nodes get the table as one message."""

from collections.abc import Iterator, Mapping

#: A message has at most 16 MiB.  The rest is for certificates that change meanwhile.
TABLE_BYTES = 12 << 20


def left_out(stacks: Mapping[str, Mapping[str, int]]) -> Iterator[str]:
    """The hosts without room, given the bytes of each stack's hosts, the oldest first.

    Each stack is sure of an equal share, and larger ones get what smaller ones leave.  A host goes
    as a whole: otherwise an open route could get the requests of a guarded one.
    """
    free = TABLE_BYTES
    for number, hosts in enumerate(sorted(stacks.values(), key=lambda one: sum(one.values()))):
        share = free // (len(stacks) - number)
        for host, size in hosts.items():
            if size > share:
                yield host
            else:
                share, free = share - size, free - size
