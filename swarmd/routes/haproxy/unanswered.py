"""Answers a request with 502 if its task has closed the connection without an answer.

On HTTP/2 and on a kept connection, HAProxy would instead signal that it never began the request,
and the client would send it again.  No option changes that (`abort_keep_alive` in its http_ana.c).
But `tcp-response` rules run before that code, and from there Lua can answer.  It runs only after
such a failure.

Those rules miss a close after an interim answer such as 103, and before HAProxy 2.8 one during an
upload.  A filter sees both, but costs time in each request of its backend.  So a route has a second
backend for the methods that are not safe to repeat.
"""

from collections.abc import Iterator

from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.haproxy.shares import Kind, kind_of

LUA = """\
local function answer(txn, status, reason)
    local headers = {["content-type"] = {"text/plain"}}
    local body = status .. " " .. reason .. "\\n"
    pcall(write_note, txn, status == 504 and "sH" or "SH", status)
    -- `done` ends its caller by raising an error.  Only without a reply does it stop the work on
    -- the request, for which a stream with a filter would wait for ever.
    pcall(txn.done, txn)
    pcall(txn.done, txn, txn:reply({status = status, headers = headers, body = body}))
end

core.register_action("answer_failure", {"tcp-res"}, function(txn, timeout_ms)
    -- HAProxy 3 also gets here if the client has cancelled.  2.4 lacks `may_recv`.
    local request = txn.req
    if request.may_recv and not request:may_recv() and request:input() + request:output() == 0 then
        return act.CONTINUE
    end
    if not txn:get_var("txn.began") then
        write_note(txn, "SH", 0)
        return act.CONTINUE
    end
    if request:get_out_len() > 0 then -- the upload waits for the task, and not for its client
        txn:unset_var("txn.length")
    end
    -- A time-out looks like a closed connection here.
    if txn.f:date(0, "ms") - txn:get_var("txn.began") >= tonumber(timeout_ms) then
        answer(txn, 504, "Gateway Timeout")
    else
        answer(txn, 502, "Bad Gateway")
    end
    return act.DENY -- counts in the server's `dresp`
end, 1)
"""
FILTER_LUA = """\
local Unanswered = {id = "unanswered", flags = filter.FLT_CFG_FL_HTX}
Unanswered.__index = Unanswered

function Unanswered:new()
    return setmetatable({}, Unanswered)
end

-- Then the client has cancelled.  A connection that fails during the first write still looks open.
local function is_task_listening(txn)
    return txn:get_var("txn.is_connected") and txn.res:may_recv()
end

function Unanswered:end_analyze(txn)
    -- Only the first of the two calls can tell who has closed.  Each costs a new `txn`.
    self.end_analyze = false
    if not (txn:get_var("txn.is_answered") or is_task_listening(txn)) then
        -- An early answer such as 413 may be in the buffer, where no rule has seen it.
        if txn.res:input() == 0 or (txn.f:status() or 0) < 200 then
            answer(txn, 502, "Bad Gateway")
        end
    end
    return filter.CONTINUE
end

core.register_filter("unanswered", Unanswered, function(class) return class end)

-- While a rule waits for its condition, a close would reach the client before the filter runs.
-- An invalid answer looks like none here and stops the server's time-out, so the wait has its own.
core.register_action("await_answer", {"tcp-res"}, function(txn, limit_ms)
    if txn.res:input() > 0 or not txn.res:may_recv() then
        return act.CONTINUE
    end
    local left_ms = txn:get_var("txn.began") + tonumber(limit_ms) - txn.f:date(0, "ms")
    if left_ms <= 0 then
        return act.CONTINUE
    end
    act.wake_time(math.min(left_ms, tonumber(limit_ms)))
    return act.YIELD
end, 1)
"""
IS_SAFE = "{ method GET HEAD OPTIONS }"
#: The suffix of the name of a route's second backend.
UNSAFE_SUFFIX = ".unsafe"
#: HAProxy's timers and its date come from different clocks.
_CLOCK_MARGIN_MS = 20


def build_filter_rules(route: ProxyRoute) -> Iterator[str]:
    """Yield the rules of the second backend.

    A backend with canaries also gets `build_rules`, because only those rules count failures by
    task, which a verdict needs.
    """
    yield "filter lua.unanswered"
    yield "http-after-response set-var(txn.is_answered) int(1) unless { status 100 102:199 }"
    yield "tcp-response content set-var(txn.is_connected) int(1)"
    if kind_of(route) is not Kind.PLAIN:
        yield f"tcp-response content lua.await_answer {route.timeout_s * 1000 + _CLOCK_MARGIN_MS}"
        yield from build_rules(route)


def build_rules(route: ProxyRoute, *, has_only_safe: bool = False) -> Iterator[str]:
    """Yield the rules that handle a request which its task has dropped.

    They answer the requests that have `txn.began`, and only log those that a client may safely
    repeat.  During a canary, `shares` sets that variable for safe requests too, so that the verdict
    sees each failure.
    """
    if not has_only_safe or kind_of(route) is not Kind.PLAIN:
        is_watched = "{ var(txn.began) -m found }"
        yield f"http-request set-var(txn.began) date(0,ms) unless {IS_SAFE}"
        # The task's "100 Continue" would pass for its answer, so the proxy sends that itself.
        yield (
            f"http-request wait-for-body time {max(60, route.timeout_s)}s at-least 1 "
            f"if {is_watched} !{{ http_first_req }} {{ req.hdr(expect) -m found }}"
        )
    yield "tcp-response inspect-delay 24d"  # the longest possible; `timeout server` ends the wait
    timeout_ms = route.timeout_s * 1000 - _CLOCK_MARGIN_MS
    action = f"lua.answer_failure {timeout_ms}"
    yield f"tcp-response content {action} unless {{ status -m found }}"
