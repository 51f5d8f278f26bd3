"""How many connections the nodes' port takes, and from whom."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarmd.net.connection_limits import DEFAULTS, Quota, QuotaEntry


class Port:
    """Numbers its connections, and notes those that had to make room."""

    def __init__(self, quota: Quota) -> None:
        self.quota = quota
        self.closed = []
        self._numbers = itertools.count()

    def connect(self, who: str) -> bool:
        number = next(self._numbers)
        is_in = QuotaEntry(lambda: self.closed.append(number)).take(self.quota, who)
        self.quota.check()
        return is_in


def test_a_crowd_behind_one_address_makes_room_for_others_but_not_for_itself() -> None:
    port = Port(Quota("strangers", 3, 4))
    assert [port.connect(who) for who in "aaaabbba"] == [
        *[True] * 3,
        False,
        True,
        True,
        False,
        False,
    ]
    assert port.closed == [0]


@pytest.mark.parametrize("form", ["192.0.2.{}", "2001:db8::{:x}", "2001:db8:1::{:x}"])
def test_no_flood_from_a_few_hosts_ends_the_handshake_of_a_node(form: str) -> None:
    """Also if the node is in the flood's /64, or the flood has a new address each time."""
    port = Port(Quota("handshakes", 8, 32, takes_all=True))
    addresses = 1000 if "db8:1:" in form else 4
    assert port.connect("2001:db8::ffff")
    assert all(port.connect(form.format(number % addresses)) for number in range(1000))
    assert len(port.closed) == 1001 - 32
    assert 0 not in port.closed


def test_no_address_can_take_all_the_room() -> None:
    assert DEFAULTS.handshakes_of_address < DEFAULTS.handshakes
    assert DEFAULTS.strangers_of_address < DEFAULTS.strangers


@given(st.lists(st.tuples(st.integers(0, 4), st.integers(0, 2), st.sampled_from("ab"))))
def test_a_connection_is_counted_once_wherever_it_goes(steps: list[tuple[int, int, str]]) -> None:
    quotas = [Quota("first", 1, 2), Quota("second", 2, 3, takes_all=True)]
    places = [QuotaEntry(lambda: None) for _ in range(5)]
    for place, to, who in steps:
        if to < len(quotas):
            places[place].take(quotas[to], who)
        else:
            places[place].leave()
        for quota in quotas:
            quota.check()
    for one in places:
        one.leave()
    assert not any(quota.is_full("a") for quota in quotas)
