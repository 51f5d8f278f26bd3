"""Canaries get their share of a route's requests, however many they are."""

import pytest

from swarmd.routes.haproxy.shares import Kind, map_entries, weights_of


@pytest.mark.parametrize(
    ("kind", "shares", "weights"),
    [
        (Kind.PLAIN, [None, None], {"0": 256, "1": 256}),
        (Kind.PLAIN, [None, None, 10], {"0": 256, "1": 256, "2": 57}),
        (Kind.PLAIN, [None, 0], {"0": 256}),
        (Kind.PLAIN, [None, 100], {"1": 256}),
        (Kind.PLAIN, [10], {"0": 256}),
        (Kind.PLAIN, [0], {}),
        (Kind.SPLIT, [None, 100], {"0": 256, "1": 0}),
        (Kind.SPLIT, [10], {"0": 256}),
        (Kind.SPLIT, [0], {"0": 0}),
        (Kind.PREVIEW, [None, 0], {"1": 256}),
        (Kind.PREVIEW, [None], {}),
    ],
)
def test_the_weights_follow_the_share(
    kind: Kind, shares: list[int | None], weights: dict[str, int]
):
    assert weights_of(kind, {str(n): share for n, share in enumerate(shares)}) == weights


def test_a_lot_leads_to_the_same_canary_whatever_slots_a_node_has_given_them():
    tasks = {"b": 10, "old": None, "a": 10}
    entries = map_entries(tasks, {"b": "s0", "old": "s1", "a": "s2"})
    assert entries == {"0": "s2", "1": "s0", "count": "2", "share": "10"}
