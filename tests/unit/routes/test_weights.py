"""Canaries get their share of a route's requests, however many they are."""

import pytest

from swarmd.model.dataplane import Backend
from swarmd.routes.weights import weights_of


@pytest.mark.parametrize(
    ("shares", "weights"),
    [
        ([None, None], {"0": 256, "1": 256}),
        ([None, None, 10], {"0": 256, "1": 256, "2": 57}),
        ([None, 0], {"0": 256}),
        ([None, 100], {"1": 256}),
        ([10], {"0": 256}),
        ([0], {}),
    ],
)
def test_the_weights_follow_the_share(shares: list[int | None], weights: dict[str, int]):
    backends = [
        Backend(addresses=(str(number), "fd00::1"), node_id="n", task_id="t", canary_share=share)
        for number, share in enumerate(shares)
    ]
    assert weights_of(backends) == weights
