"""Divides the time that a proxy may need to start among the stacks.

That time is limited because each change of a route waits for a new proxy to start.  HAProxy loads
each host's certificate, sets up each route's `server` entries (its slots), and computes each
password's hash.  Times are estimates in microseconds, and not measurements, so that all managers
come to the same result.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from swarmd.lib.password_cost import estimate_hash_ms
from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.room import left_out

Users = tuple[tuple[str, str], ...]

#: The budget of a whole start.  All that a proxy has loaded within 30 seconds fits, even if its
#: processor was twice as fast as estimated.
_TOTAL_US = 60_000_000
_SLOW_PASSWORDS_US = 10_000_000
_HOST_US = 3500
_ROUTE_US = 400
_SLOT_US = 100
#: Each slot that speaks TLS has a context of its own.
_TLS_FACTOR = 9
#: The cost of a rate limit, and also that of the rules which remove identity headers.
_GUARD_US = 300
_HEADER_US = 5
_IDENTITY_CHAR_US = 2


def find_excess(
    routes: Sequence[tuple[str, ProxyRoute]],
) -> tuple[set[str], set[tuple[str, Users]]]:
    """Return the hosts and the (stack, users) pairs that exceed the budget.

    `routes` are (stack, route) pairs, the oldest first.
    """
    costs: defaultdict[str, Counter[str | tuple[str, Users]]] = defaultdict(Counter)
    for stack, route in routes:
        items = costs[stack]
        user_list = (stack, route.users)
        items.setdefault(route.host, _HOST_US)
        items[route.host] += _estimate_route_us(route)
        if route.users and user_list not in items:
            items[user_list] = _estimate_users_us(route.users)
    excess = set(left_out(costs, _TOTAL_US))
    hosts = {item for item in excess if isinstance(item, str)}
    return hosts, {item for item in excess if not isinstance(item, str)}


def describe_slow_passwords(routes: Sequence[ProxyRoute]) -> list[str]:
    """Return a warning for each stack whose passwords fit the budget, but delay every start."""
    costs_us: Counter[str] = Counter()
    for stack, users in {(route.stack, route.users) for route in routes}:
        costs_us[f"stack {stack}" if stack else "some services"] += _estimate_users_us(users)
    return [
        f"the passwords of {owner} delay each change of a route by about {cost_us // 10**6} "
        "seconds: remove users, or make cheaper hashes with `htpasswd -nB -C 5 USER`"
        for owner, cost_us in sorted(costs_us.items())
        if cost_us > _SLOW_PASSWORDS_US
    ]


def _estimate_route_us(route: ProxyRoute) -> int:
    auth_headers = route.forward_auth.request_headers if route.forward_auth else ()
    has_tls = route.is_tls or any(target.is_tls for _, target in route.other_targets)
    backend_us = _ROUTE_US + _SLOT_US * route.canary_room
    if has_tls:
        backend_us *= _TLS_FACTOR
    guard_count = sum((bool(route.rate), route.identity_headers is not None))
    header_count = len(route.response_headers) + len(route.request_headers) + len(auth_headers)
    return (
        backend_us
        + _GUARD_US * guard_count
        + _HEADER_US * header_count
        + _IDENTITY_CHAR_US * sum(map(len, route.identity_headers or ()))
    )


def _estimate_users_us(users: Users) -> int:
    return round(1000 * sum(estimate_hash_ms(hashed) for _, hashed in users))
