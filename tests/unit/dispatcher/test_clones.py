"""A host and its copy, as the leader meets them."""

import itertools

from swarmd.dispatcher.clones import WITHIN_S, Clones
from swarmd.model.ids import NodeID

NODE = NodeID("n1")


def test_two_hosts_that_replace_each_others_sessions_are_detected() -> None:
    twins = Clones()
    hosts = itertools.cycle(("10.0.0.1", "10.0.0.9"))
    told = [twins.came(NODE, next(hosts), 5.0 * number) for number in range(12)]
    assert [other for other in told if other] == ["10.0.0.9", "10.0.0.9"]


def test_a_host_that_reconnects_or_moves_is_not_a_clone() -> None:
    """A leader that is overloaded; a laptop between two networks."""
    twins = Clones()
    for number in range(100):
        assert not twins.came(NODE, "10.0.0.1", 0.5 * number)
    for number in range(20):
        assert not twins.came(NODE, f"10.0.0.{number}", 50 + number * WITHIN_S / 2)


def test_changes_before_an_expired_session_do_not_count() -> None:
    twins = Clones()
    for host in ("10.0.0.1", "10.0.0.9") * 2:
        twins.came(NODE, host, 0)
    twins.forget(NODE)
    assert not twins.came(NODE, "10.0.0.1", 0)
