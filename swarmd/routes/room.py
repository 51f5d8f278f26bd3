"""Divides the limited size of the table of routes among the stacks.

The size is limited because nodes get the table as one message.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

#: A message has at most 16 MiB.  The rest is for certificates that change meanwhile.
TABLE_BYTES = 12 << 20
#: The room for the names of the hosts that are left out.
NAMES_BYTES = 1 << 20


def left_out[Key](
    stacks: Mapping[str, Mapping[Key, int]], free: int = TABLE_BYTES
) -> Iterator[Key]:
    """Yield the hosts for which there is no room.

    `stacks` maps each stack to the sizes of its hosts, oldest first.  Each stack is guaranteed an
    equal share of `free`, and larger stacks get what smaller ones leave.  A host is left out with
    all its routes, because otherwise an open route could get the requests of a protected one.
    """
    smallest_first = sorted(stacks.values(), key=lambda sizes: sum(sizes.values()))
    for number, hosts in enumerate(smallest_first):
        share = free // (len(stacks) - number)
        for host, size in hosts.items():
            if size > share:
                yield host
            else:
                share -= size
                free -= size


def reserved(stacks: Mapping[str, Iterable[str]], out: Collection[str]) -> tuple[str, ...]:
    """Return the left-out hosts (`out`) whose names still fit into the table.

    The table names these hosts, so that no wildcard route gets their requests.
    """
    name_sizes = {
        stack: {name: len(name) + 2 for name in hosts if name in out}
        for stack, hosts in stacks.items()
    }
    unnamed_hosts = set(left_out(name_sizes, NAMES_BYTES))
    return tuple(
        host for hosts in name_sizes.values() for host in hosts if host not in unnamed_hosts
    )
