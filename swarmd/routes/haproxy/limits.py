"""Builds the HAProxy rules that limit a client's request rate, body size and idle time."""

import math
from collections.abc import Collection, Iterable, Iterator

from swarmd.ports.proxy import ProxyRoute, RateLimit
from swarmd.routes.haproxy.request_log import build_sample_rules

#: A client may always be silent for this long.  A route's shorter time-out applies only to its
#: tasks, so that it does not cut off a client with a bad connection.
MIN_CLIENT_TIMEOUT_S = 60
TIMEOUTS_MAP = "timeouts.map"
#: A stick table stores 32 bits, so time is counted in ticks, which are fractions of the limit's
#: interval, and wraps around.
_TICKS_PER_REQUEST = 16
_TICK_MASK = (1 << 32) - 1
#: Each thread has its own reading of the clock.
_CLOCK_SKEW_US = 10_000_000
#: A request may seem this much earlier than it was sent, so every burst covers that time.
_JITTER_US = 100_000

#: This filter reads a variable that the rules of `unanswered.build_filter_rules` set.
FILTER_LUA = """\
local BodyLimit = {id = "body_limit", flags = filter.FLT_CFG_FL_HTX}
BodyLimit.__index = BodyLimit

function BodyLimit:new()
    return setmetatable({}, BodyLimit)
end

function BodyLimit:http_headers(txn, message)
    self.http_headers = false -- the second call would be for the answer
    self.bytes_left = txn:get_var("txn.body_limit")
    if self.bytes_left then
        filter.register_data_filter(self, message.channel)
    end
    return filter.CONTINUE
end

function BodyLimit:http_payload(txn, message)
    self.bytes_left = self.bytes_left - #(message:body() or "")
    if self.bytes_left < 0 then
        if not txn:get_var("txn.is_answered") then
            pcall(txn.done, txn, txn:reply({status = 413}))
        end
        -- After `done` alone, HAProxy would go on forwarding and lose the answer.
        error("the body is too large")
    end
end

core.register_filter("body_limit", BodyLimit, function(class) return class end)
"""


def list_rate_tables(routes: Iterable[ProxyRoute]) -> dict[str, RateLimit]:
    """Return the rate limits of the routes, by the name of their stick table."""
    return {_name_table(route, route.rate): route.rate for route in routes if route.rate}


def build_sections(routes: Iterable[ProxyRoute]) -> Iterator[str]:
    """Yield a stick table of clients for each rate limit.

    A full table forgets its oldest clients.
    """
    for name, rate in list_rate_tables(routes).items():
        refill_s = rate.burst * rate.interval_us // 10**6 + 1
        yield f"backend {name}"
        yield f"    stick-table type ipv6 size 100k expire {refill_s}s store gpt0"


def build_rate_rules(route: ProxyRoute, rate: RateLimit) -> Iterator[str]:
    """Yield the rules of a token bucket, implemented by the generic cell rate algorithm (GCRA).

    The stick table holds the time at which a client's bucket is full again.  The *debt* is how many
    ticks that time lies in the future.  Each admitted request adds `_TICKS_PER_REQUEST` to the
    debt, and a request that would take the debt above the bucket's capacity gets 429.

    HAProxy's own rate counters allow no burst, and with a limit of one request a second they admit
    only half as many.
    """
    jitter = (_JITTER_US - 1) * _TICKS_PER_REQUEST // rate.interval_us
    capacity = max(rate.burst * _TICKS_PER_REQUEST, _TICKS_PER_REQUEST + jitter)
    max_debt = capacity + _CLOCK_SKEW_US * _TICKS_PER_REQUEST // rate.interval_us + 1
    retry_after_s = math.ceil(rate.interval_us / 10**6)
    now = f"date(0,us),mul({_TICKS_PER_REQUEST}),div({rate.interval_us})"
    yield f"http-request track-sc2 var(txn.client),ipmask(32,64) table {_name_table(route, rate)}"
    yield f"http-request set-var(txn.now) {now}"
    yield f"http-request set-var(txn.debt) sc2_get_gpt0,sub(txn.now),and({_TICK_MASK})"
    # The bucket is full for a new client, whose stored time is 0.  It is also full if the stored
    # time has passed: the subtraction then wraps around, and gives an impossibly large debt.
    is_full = f"{{ sc2_get_gpt0 eq 0 }} || {{ var(txn.debt) -m int gt {max_debt} }}"
    yield f"http-request set-var(txn.debt) int(0) if {is_full}"
    yield f"acl is_over_rate var(txn.debt) -m int gt {capacity - _TICKS_PER_REQUEST}"
    yield from build_sample_rules("is_over_rate")
    yield (
        r'http-request return status 429 content-type text/plain string "429 Too Many Requests\n" '
        f"hdr Retry-After {retry_after_s} if is_over_rate"
    )
    full_at = f"var(txn.now),add(txn.debt),add({_TICKS_PER_REQUEST}),and({_TICK_MASK})"
    yield f"http-request sc-set-gpt0(2) {full_at}"


def _name_table(route: ProxyRoute, rate: RateLimit) -> str:
    return f"rate-{route.service_id}-{rate.interval_us}-{rate.burst}"


def build_body_rules(route: ProxyRoute, *, has_filters: bool) -> Iterator[str]:
    """Yield the rules that limit the size of a request's body.

    Only a filter can count a body that streams through.  Without filters, a body must declare its
    length.
    """
    length = "req.hdr_val(content-length)"
    limit = route.max_body_bytes
    yield f"http-request return status 413 if {{ {length} gt {limit} }}"
    if has_filters:
        yield "filter lua.body_limit"
        yield f"http-request set-var(txn.body_limit) int({limit}) unless {{ {length} -m found }}"
        return
    yield "http-request return status 411 if { req.hdr(transfer-encoding) -m found }"
    # By HTTP/2, only the next frame tells whether there is a body.
    lacks_length = f"{{ method POST PUT PATCH }} !{{ {length} -m found }}"
    yield f"http-request wait-for-body time {find_client_timeout([route])}s at-least 1 if {lacks_length}"
    yield f"http-request return status 411 if {lacks_length} {{ req.body_len gt 0 }}"


def find_client_timeout(routes: Iterable[ProxyRoute]) -> int:
    """Return for how many seconds a client of these routes may be silent, as during a stream."""
    return max((MIN_CLIENT_TIMEOUT_S, *(route.timeout_s for route in routes)))


def build_timeout_rules(routes: Collection[ProxyRoute], folder: str) -> Iterator[str]:
    """Yield the rules that give each request the client time-out of its own route.

    Without them, every request has the frontend's, which is the longest of all routes.
    """
    if find_client_timeout(routes) > MIN_CLIENT_TIMEOUT_S:
        yield ".if version_atleast(2.9)"
        yield f"http-request set-timeout client var(txn.route),map_str_int({folder}/{TIMEOUTS_MAP})"
        yield ".endif"
