"""The helpers of `test_zone` that other tests use too."""

from swarmd.dataplane.dns.zone import resolve, reverse


def answers(zone, names):
    """What one client of each stack is told about these names, and about these addresses."""
    sources = {(asker.stack, asker.networks): source for source, asker in zone.askers.items()}
    reversed_ = (".".join(reversed(name.split("."))) + ".in-addr.arpa" for name in names)
    return [
        (resolve(zone, source, name), reverse(zone, source, question))
        for name, question in zip(names, reversed_, strict=True)
        for source in sources.values()
    ]
