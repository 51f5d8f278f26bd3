"""Shares the time that a proxy needs to start among the stacks.  Each change of a route waits for it.

HAProxy loads each host's certificate, sets up each route's slots, and computes each password's
hash.  Times are estimates in microseconds, so that all managers come to the same result.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from swarmd.lib.password_cost import estimate_hash_ms
from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.room import left_out

Users = tuple[tuple[str, str], ...]

#: A start fails after 30 seconds.
_TOTAL_US = 20_000_000
_MAX_STACK_PASSWORDS_US = 10_000_000
_HOST_US, _ROUTE_US, _SLOT_US = 3500, 400, 100


def find_excess(
    routes: Sequence[tuple[str, ProxyRoute]],
) -> tuple[set[str], set[tuple[str, Users]]]:
    """The hosts, and each (stack, users), beyond the budget.  Takes (stack, route), oldest first."""
    costs: defaultdict[str, Counter[str | tuple[str, Users]]] = defaultdict(Counter)
    passwords_us: Counter[str] = Counter()
    excess: set[str | tuple[str, Users]] = set()
    for stack, route in routes:
        items, user_list = costs[stack], (stack, route.users)
        items.setdefault(route.host, _HOST_US)
        items[route.host] += _ROUTE_US + _SLOT_US * route.canary_room
        if route.users and user_list not in items and user_list not in excess:
            cost_us = round(1000 * sum(estimate_hash_ms(hashed) for _, hashed in route.users))
            if passwords_us[stack] + cost_us > _MAX_STACK_PASSWORDS_US:
                excess.add(user_list)
            else:
                items[user_list] = cost_us
                passwords_us[stack] += cost_us
    excess.update(left_out(costs, _TOTAL_US))
    hosts = {item for item in excess if isinstance(item, str)}
    return hosts, {item for item in excess if not isinstance(item, str)}
