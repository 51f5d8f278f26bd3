"""The customers of the real tests keep their pace, unless it would overload the shop."""

from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.real import shop_load
from tests.real.shop_load import Load, Street, choose_pause

#: The timeout of the shop's readiness probe, which waits behind the orders.
PROBE_TIMEOUT_S = 5.0


def simulate_orders(orders_per_s: float) -> list[float]:
    """How long each of 500 orders takes in a shop that serves them in turn."""
    now = 0.0
    orders = []
    for _ in range(500):
        now += choose_pause([ended - began for began, ended in orders if ended <= now])
        free_at = max(now, orders[-1][1]) if orders else now
        orders.append((now, free_at + 1 / orders_per_s))
    return [ended - began for began, ended in orders]


@pytest.mark.parametrize("orders_per_s", [2, 3, 4.5, 20])
def test_orders_do_not_pile_up_in_a_slow_shop(orders_per_s: float) -> None:
    assert max(simulate_orders(orders_per_s)) < PROBE_TIMEOUT_S


@pytest.mark.parametrize("confirmed_s", [[], [0.5] * 5, [0.1] * 4 + [2], [9] * 5 + [0.1] * 5])
def test_a_shop_that_keeps_up_gets_five_orders_a_second(confirmed_s: list[float]) -> None:
    assert choose_pause(confirmed_s) == 0.2


@pytest.mark.parametrize("outage", range(12))
def test_a_slow_shops_outage_of_a_fifth_of_a_second_is_seen(monkeypatch, outage):
    methods = []

    def ask(_address, method, *_more):
        methods.append(method)
        if len(methods) - 1 == outage:
            raise ConnectionRefusedError
        return (201, {"id": len(methods)}) if method == "POST" else (200, {})

    def wait(seconds):
        assert seconds == 0.2
        customers.submit(int).result()  # the request before has ended
        return len(methods) == 12

    monkeypatch.setattr(shop_load, "ask", ask)
    monkeypatch.setattr(shop_load, "choose_pause", lambda _confirmed_s: 1.9)
    load = Load(Street("", lambda: {1: "first", 2: "second"}, str))
    with ThreadPoolExecutor(1) as customers:
        load._tick(customers, SimpleNamespace(wait=wait))
    assert methods.count("POST") == 2
    assert [seen.error for seen in load.failed()] == ["ConnectionRefusedError()"]
