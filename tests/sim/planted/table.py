"""All planted bugs: the table that `README.md` has, and the search for each."""

import itertools

from tests.sim.planted import (
    alarms,
    data,
    deployments,
    disk,
    fleet,
    placing,
    previews,
    quotas,
    raft,
    released,
    running,
    store,
    traffic,
)
from tests.sim.planted.bug import BUGS, found

#: Modules that register bugs, in the order of the table.
FAMILIES = (
    raft,
    disk,
    store,
    placing,
    running,
    released,
    traffic,
    fleet,
    data,
    deployments,
    previews,
    quotas,
    alarms,
)
#: Other seeds that are tried: the simulator's schedules change, and the known one may miss then.
TRIES = 10


def table() -> str:
    """Markdown."""
    names = [family.__name__ for family in FAMILIES]
    bugs = sorted(BUGS.values(), key=lambda bug: names.index(bug.plant.__module__))
    rows = (f"| {bug.name} | {bug.rule} | {bug.found_by.words} |" for bug in bugs)
    return "\n".join(["| planted | the rule that it breaks | found by |", "|---|---|---|", *rows])


def search(name: str) -> tuple[str, str]:
    """(who finds it, the violation): the known finder first, then the same with some other seeds."""
    bug = BUGS[name]
    for finder in itertools.chain([bug.found_by], itertools.islice(bug.found_by.others(), TRIES)):
        if violation := found(bug, finder):
            return finder.words, violation
    return "", ""
