"""Waits for the fail-over of the shop's database, and holds the ledger against what `status` says."""

import re
import time
from datetime import datetime

from tests.real.shop import Shop

#: `status` gives whole seconds, and an order takes a moment.
SLACK_S = 2


def run(shop: Shop, *argv: str) -> str:
    done = shop.swarmd(*argv)
    assert done.returncode == 0, done.stdout + shop.swarm.logs()
    return done.stdout


def await_fence(shop: Shop) -> int:
    """Returns the database's host, once that may die."""
    (database,) = shop.swarm.settled("shop_db", 1)

    def is_ready() -> bool:
        explanation = shop.swarmd("service", "explain", "shop_db").stdout
        return "fails over once" in explanation and "could not fail over" not in explanation

    shop.swarm.eventually("it could fail over", is_ready, 180)
    await_orders(shop)
    return database.place


def await_orders(shop: Shop) -> None:
    shop.swarm.eventually(
        "no order fails", lambda: all(seen.order for seen in shop.load.next()), 120
    )


def await_failover(shop: Shop, old: int) -> None:
    def has_moved() -> bool:
        tasks = shop.swarm.running("shop_db", by=old % 3 + 1)
        return [task.place != old for task in tasks] == [True]

    shop.swarm.eventually("the database runs on another host", has_moved, 300)


def check_ledger(shop: Shop, failovers: int) -> None:
    """Each confirmed order that is missing lies in a span that `status` reports."""
    await_orders(shop)
    status = shop.swarmd("status", "--json").stdout
    found = re.findall(r"lacks its writes from (\S+Z) to \S+Z.*?until\s+(\S+Z)", status, re.DOTALL)
    spans = [[datetime.fromisoformat(text).timestamp() for text in span] for span in found]
    assert len(spans) == failovers, status
    lost = set(shop.lost())
    offset = time.time() - time.perf_counter()  # noqa: TID251
    assert len(lost) < len([seen for seen in shop.load.seen() if seen.order])
    for seen in (seen for seen in shop.load.seen() if seen.row in lost):
        assert any(
            start - SLACK_S <= seen.ended + offset <= end + SLACK_S for start, end in spans
        ), (seen, status)
