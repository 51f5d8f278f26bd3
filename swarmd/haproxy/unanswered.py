"""Answers a request with 502 if its task has closed the connection without an answer.

On HTTP/2 and on a kept connection, HAProxy would instead signal that it never began the request,
and the client would send it again.  No option changes that (`abort_keep_alive` in its http_ana.c).
But `tcp-response` rules run before that code, and from there Lua can answer.  It runs only after
such a failure.
"""

from collections.abc import Iterator

from swarmd.ports.proxy import ProxyRoute

LUA = """\
core.register_action("answer_failure", {"tcp-res"}, function(txn, timeout_ms)
    -- HAProxy 3 also gets here if the client has cancelled.  2.4 lacks `may_recv`.
    local request = txn.req
    if request.may_recv and not request:may_recv() and request:input() + request:output() == 0 then
        return act.CONTINUE
    end
    -- A time-out looks like a closed connection here.
    local is_late = txn.f:date(0, "ms") - txn:get_var("txn.began") >= tonumber(timeout_ms)
    local reply = txn:reply({
        status = is_late and 504 or 502,
        headers = {["content-type"] = {"text/plain"}},
        body = is_late and "504 Gateway Timeout\\n" or "502 Bad Gateway\\n",
    })
    -- `done` ends the action by raising an error.  DENY counts in the server's `dresp`.
    pcall(txn.done, txn, reply)
    return act.DENY
end, 1)
"""
#: HAProxy's timers and its date come from different clocks.
_CLOCK_MARGIN_MS = 20


def build_rules(route: ProxyRoute) -> Iterator[str]:
    """They watch the requests that have `txn.began`.  A client may repeat the others.

    During a canary `shares` sets it for safe requests too, so the verdict sees each failure.
    """
    is_watched = "{ var(txn.began) -m found }"
    yield "http-request set-var(txn.began) date(0,ms) unless { method GET HEAD OPTIONS }"
    # The task's "100 Continue" would pass for its answer, so the proxy sends that itself.
    yield (
        f"http-request wait-for-body time {max(60, route.timeout_s)}s at-least 1 "
        f"if {is_watched} !{{ http_first_req }} {{ req.hdr(expect) -m found }}"
    )
    yield "tcp-response inspect-delay 24d"  # the longest possible; `timeout server` ends the wait
    timeout_ms = route.timeout_s * 1000 - _CLOCK_MARGIN_MS
    action = f"lua.answer_failure {timeout_ms}"
    yield f"tcp-response content {action} if {is_watched} !{{ status -m found }}"
