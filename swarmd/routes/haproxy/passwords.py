"""Checks the passwords of routes, so that one stack's hashes do not hold up other requests.

A thread of HAProxy serves nobody else while it computes a hash.  So the proxy remembers a digest of
each correct login, and all other checks of a stack take turns, with pauses between them.
Without Lua a request cannot wait for its turn, so checks that exceed the same rate get 429.
"""

from collections.abc import Iterable, Iterator
from hashlib import blake2b

import msgspec

from swarmd.lib.password_cost import estimate_hash_ms
from swarmd.ports.proxy import ProxyRoute

LUA = """\
local MAX_WAIT_MS = 10000

core.register_action("await_turn", {"http-req"}, function(txn, stack)
    local now = txn.f:date(0, "ms")
    -- Threads share only variables.  Two that come at the same instant may get the same turn.
    local variable = "proc.turn_" .. stack
    local last_at, last_wait_ms = string.match(txn:get_var(variable) or "0 0", "(%d+) (%d+)")
    -- The clock may have been set back.
    local wait_ms = math.max(0, tonumber(last_wait_ms) - math.abs(now - tonumber(last_at)))
    if wait_ms <= MAX_WAIT_MS then
        txn:set_var(variable, now .. " " .. wait_ms + txn:get_var("txn.turn_ms"))
        if wait_ms > 0 then
            core.msleep(wait_ms)
        end
        txn:set_var("txn.has_turn", 1)
    end
end, 1)
"""
#: A turn lasts this many times as long as its hash.
_TURN_FACTOR = 4
#: A long password makes SHA-2 over ten times as slow, so a header of more than this many bytes gets
#: a longer turn.
_LONG_HEADER_BYTES = 100
_LONG_EXTRA_MS = 250


def build_sections(routes: Iterable[ProxyRoute]) -> Iterator[str]:
    """Yield the user lists and their tables.

    Each list appears once, because HAProxy computes every hash that it reads.
    """
    yield "backend password-checks"
    yield "    stick-table type string len 32 size 16k expire 1m store gpc0_rate(1s)"
    for users in dict.fromkeys(route.users for route in routes if route.users):
        yield f"userlist users-{_digest(users)}"
        yield from (f"    user '{user}' password '{hashed}'" for user, hashed in users)
        yield f"backend logins-{_digest(users)}"
        yield "    stick-table type binary len 32 size 16k expire 1h"


def build_maps(routes: Iterable[ProxyRoute]) -> dict[str, list[str]]:
    """Return the lines of the maps that give the length of each user's turn, by file name."""
    return {
        f"turns-{_digest(users)}.map": [
            f"{user} {round(_TURN_FACTOR * estimate_hash_ms(hashed))}" for user, hashed in users
        ]
        for users in {route.users for route in routes if route.users}
    }


def build_rules(route: ProxyRoute, folder: str, *, has_lua: bool) -> Iterator[str]:
    """Yield the rules of a backend that asks for a password.

    An unknown user costs no hash or turn.
    """
    name = _digest(route.users)
    header = "req.fhdr(authorization,1)"
    ask_for_password = f"http-request auth realm {route.host}"
    yield f"http-request set-var(txn.turn_ms) http_auth_user,map_str_int({folder}/turns-{name}.map)"
    yield f"{ask_for_password} unless {{ var(txn.turn_ms) -m int gt 0 }}"
    yield (
        f"http-request set-var(txn.turn_ms) var(txn.turn_ms),add({_LONG_EXTRA_MS}) "
        f"if {{ {header},length gt {_LONG_HEADER_BYTES} }}"
    )
    yield f"http-request set-var(txn.login) {header},sha2"
    yield f"acl is_known var(txn.login),in_table(logins-{name}) -m bool"
    stack = _digest(route.stack)
    if has_lua:
        yield f"http-request lua.await_turn {stack} unless is_known"
    else:
        yield f"http-request track-sc2 str({stack}) table password-checks unless is_known"
        has_time = "{ sc2_gpc0_rate,mul(txn.turn_ms) -m int lt 1000 }"
        yield f"http-request set-var(txn.has_turn) int(1) if {has_time}"
        yield "http-request sc-inc-gpc0(2) if { var(txn.has_turn) -m found }"
    yield (
        "http-request return status 429 content-type text/plain "
        r'string "429 Too many passwords to check: try again later\n" hdr Retry-After 10 '
        "unless { var(txn.has_turn) -m found } || is_known"
    )
    yield f"{ask_for_password} unless is_known || {{ http_auth(users-{name}) }}"
    yield f"http-request track-sc1 var(txn.login) table logins-{name}"


def _digest(value: object) -> str:
    return blake2b(msgspec.msgpack.encode(value), digest_size=16).hexdigest()
