"""Builds the rules by which a backend shares its requests between old tasks and canaries.

The backend of a service with the label `swarmd.canary` *splits*: each client draws a number, its
*lot*, and keeps it in a cookie.  The lot decides whether the client gets a canary, and which.  All
other requests are balanced over the old tasks, and so is a request that a canary refuses.  The
canaries' share of the requests and their slots (the backend's `server` entries) are in a map file,
which changes without a reload.
"""

from collections.abc import Iterator, Mapping
from enum import StrEnum

from swarmd.ports.proxy import ANSWER_TIMES_MS, ProxyRoute, Tasks

COOKIE = "swarmd-canary"
TIMES_MAP = "times.map"
_FULL_WEIGHT = 256
_PERCENT = 100
_LOTS = 1_000_000


class Kind(StrEnum):
    """The kind of a backend.

    The names of its slots begin with this letter, so the kind can be read from a running proxy.
    """

    PLAIN = "t"
    SPLIT = "s"
    PREVIEW = "p"


def kind_of(route: ProxyRoute) -> Kind:
    """Return how the route's backend treats canaries."""
    if route.is_preview:
        return Kind.PREVIEW
    return Kind.SPLIT if route.canary_room else Kind.PLAIN


def weights_of(kind: Kind, tasks: Tasks) -> dict[str, int]:
    """Return the weight of each task that needs a slot, by address.

    Without old tasks the canaries get all requests, unless their share is 0%.
    """
    if kind is Kind.PREVIEW:
        return {address: _FULL_WEIGHT for address, share in tasks.items() if share is not None}
    old_tasks = [address for address, share in tasks.items() if share is None]
    canaries = [address for address, share in tasks.items() if share]
    if kind is Kind.SPLIT:
        return dict.fromkeys(tasks, 0) | dict.fromkeys(old_tasks or canaries, _FULL_WEIGHT)
    # A canary may run before the proxy has got the table in which its route splits.  Until then,
    # weights approximate the canaries' share.
    share = _find_canary_share(tasks)
    percentages = {address: share / len(canaries) for address in canaries}
    percentages |= {
        address: (_PERCENT - share) / len(old_tasks) for address in old_tasks if share < _PERCENT
    }
    largest = max(percentages.values(), default=1)
    return {
        address: max(1, round(_FULL_WEIGHT * percentage / largest))
        for address, percentage in percentages.items()
    }


def _find_canary_share(tasks: Tasks) -> int:
    return max((share or 0 for share in tasks.values()), default=0)


def map_file(folder: str, backend: str) -> str:
    """Return the path of the file that holds the `map_entries` of a backend that splits."""
    return f"{folder}/{backend}.map"


def map_entries(tasks: Tasks, slots: Mapping[str, str]) -> dict[str, str]:
    """Return a backend's map entries, in the order in which they may safely be set.

    `slots` maps addresses to slot names.  All nodes number the canaries alike.
    """
    canaries = [slots[address] for address in sorted(slots) if tasks.get(address) is not None]
    numbered = {str(number): slot for number, slot in enumerate(canaries)}
    return numbered | {"count": str(len(canaries)), "share": str(_find_canary_share(tasks))}


def rules(route: ProxyRoute, backend: str, folder: str) -> Iterator[str]:
    """Yield the rules that a backend needs for canaries, and none if its service has no canaries."""
    if kind_of(route) is Kind.SPLIT:
        yield from _render_split_rules(route, map_file(folder, backend), folder)
    elif route.is_preview:
        yield from _build_timing_rules(folder)


def _render_split_rules(route: ProxyRoute, file: str, folder: str) -> Iterator[str]:
    """Yield the rules of a backend that splits.

    Without a canary, they cost one lookup in the map.
    """
    # The map also holds the names of slots, so it cannot be read with `map_str_int`.
    as_number = f"map_str({file}),add(0)"
    yield f"http-request set-var(txn.canaries) str(count),{as_number}"
    yield "acl tried var(txn.canaries) -m int gt 0"
    yield f"http-request set-var(txn.lot) req.cook_val({COOKIE}) if tried"
    yield (
        f"http-request set-var(txn.drawn) rand({_LOTS}),add(1) "
        f"if tried !{{ var(txn.lot) -m int 1:{_LOTS} }}"
    )
    yield "acl drawn var(txn.drawn) -m found"
    yield "http-request set-var(txn.lot) var(txn.drawn) if drawn"
    yield f"http-request set-var(txn.share) str(share),{as_number} if tried"
    if route.canary_header:
        for word, share in (("always", _PERCENT), ("never", 0)):
            says = f"{{ req.hdr({route.canary_header}) -m str -i {word} }}"
            yield f"http-request set-var(txn.share) int({share}) if tried {says}"
    yield from _build_timing_rules(folder, " if tried")
    yield (
        f"use-server %[var(txn.lot),div({_PERCENT}),mod(txn.canaries),map_str({file})] "
        f"if tried {{ var(txn.lot),mod({_PERCENT}),sub(txn.share) -m int lt 0 }}"
    )
    cookie = f"{COOKIE}=%[var(txn.lot)]; Path=/; HttpOnly; SameSite=Lax"
    yield f"http-response add-header Set-Cookie '{cookie}' if drawn"
    yield "http-response add-header Cache-Control private if drawn"


def _build_timing_rules(folder: str, condition: str = "") -> Iterator[str]:
    """Yield the rules that count answers under `SLOT.CLASS`, by how long they took.

    `CLASS` is the index of a range in `ANSWER_TIMES_MS`.  HAProxy's own average for a slot cannot
    be used, because it would include the tasks that had the slot before.
    """
    took = f"date(0,ms),sub(txn.began),map_int({folder}/{TIMES_MAP},0)"
    yield "stick-table type string len 16 size 64k store http_req_cnt"
    yield f"http-request set-var(txn.began) date(0,ms){condition}"
    yield f"http-response set-var(txn.took) {took}{condition}"
    yield f"http-response track-sc0 srv_name,concat(.,txn.took){condition}"


def time_classes() -> list[str]:
    """Return the lines of `TIMES_MAP`.  HAProxy uses the first line that matches."""
    classes = [f"0:{limit_ms} {number}" for number, limit_ms in enumerate(ANSWER_TIMES_MS)]
    return [*classes, f"0: {len(classes)}"]
