"""Compares what `docker inspect` shows of a swarm's objects at two times."""

import re

#: Versions, times, tasks, assigned addresses, the leader, and the CA.
_UNSTABLE = re.compile(
    r"Version/Index|/(Created|CreatedAt|UpdatedAt|LastExecution)$|/TLSInfo/"
    r"|^network [^/]+/(Containers|Peers)/|/Endpoint/VirtualIPs/\d+/Addr$|/ManagerStatus/Leader$"
    # Docker itself shows the default pool only after a restart, and its leader's address as 0.0.0.0.
    r"|^swarm/DefaultAddrPool/|^node [^/]+/Status/Addr$"
)


def _flatten(value, path):
    """Yield each value with its path.  An empty one counts as absent."""
    if isinstance(value, dict | list):
        parts = value.items() if isinstance(value, dict) else enumerate(value)
        for key, part in parts:
            yield from _flatten(part, f"{path}/{key}" if path else key)
    elif value is not None:
        yield path, value


def list_differences(before, after, expected):
    """The old and new values by path, except for the paths that match one of `expected`."""
    old = dict(_flatten(before, ""))
    new = dict(_flatten(after, ""))
    return {
        path: (old.get(path), new.get(path))
        for path in sorted(old.keys() | new.keys())
        if old.get(path) != new.get(path) and not _UNSTABLE.search(path)
        if not any(re.search(pattern, path) for pattern in expected)
    }
