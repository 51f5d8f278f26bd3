"""Runs a case under the ledger."""

from collections.abc import Callable
from contextlib import ExitStack

from swarmd.sim.checks.ledger import find_violations
from tests.real.ledger.observer import Observer, describe, observe
from tests.real.shop import Shop

#: The last argument takes the repairs.
Case = Callable[[Shop, Observer, ExitStack], None]


def judge(shop: Shop, case: Case) -> list[str]:
    """Run a case and its repairs, and return the violations of the rule."""
    with observe(shop) as observer:
        try:
            with ExitStack() as repairs:
                case(shop, observer, repairs)
            observer.await_recovery()
        finally:
            print(describe(observer.read()))  # noqa: T201 - pytest shows it with a failure
    return find_violations(observer.read())
