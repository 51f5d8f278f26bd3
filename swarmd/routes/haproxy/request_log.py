"""HAProxy's log of requests: two ring buffers in its memory, and what their lines mean.

One ring holds the failures, so that good answers do not push them out.  The other also holds a
sample of the good answers, because a line for each would slow a busy route.  All routes share the
rings, so a request that the proxy answers by one of its own rules is not logged, apart from a sample
of those over a rate limit.

HAProxy neither logs nor counts a request that a task drops on a keep-alive connection.  So a Lua
script logs a line, called a *note*, for each request without an answer.  If HAProxy's own line for
the request follows, the two lines are merged.
"""

import re
from collections.abc import Iterable
from http import HTTPStatus

from swarmd.ports.traffic import MAX_TEXT_LENGTH, Ending, LoggedRequest
from swarmd.routes.haproxy.unanswered import IS_SAFE

FAILURES_RING = "failures"
SAMPLES_RING = "samples"
#: How many good answers of each backend are logged in a second.
_SAMPLES_PER_SECOND = 5
#: An answer that breaks off after this long is a stream, which ends with every update of its task.
_STREAM_MS = 10_000
#: The units of the header `grpc-timeout`.
_UNITS_MS = {"H": 3_600_000, "M": 60_000, "S": 1000, "m": 1, "u": 1e-3, "n": 1e-6}
_GRPC_TIMEOUT = f"[0-9]{{1,8}}[{''.join(_UNITS_MS)}]"
#: The proxy and the task both round their times.
_DEADLINE_MARGIN_MS = 2
#: A line has about 150 bytes.
_RING_BYTES = 1 << 18

SECTIONS = f"""\
global
    log ring@{FAILURES_RING} len 512 format raw local0 err
    log ring@{SAMPLES_RING} len 512 format raw local0 info

ring {FAILURES_RING}
    format raw
    maxlen 512
    size {_RING_BYTES}

ring {SAMPLES_RING}
    format raw
    maxlen 512
    size {_RING_BYTES}
"""
FRONTEND_RULES = (
    "log global",
    "option dontlognull",
    "option log-separate-errors",
    "http-request set-log-level silent",
    (
        "log-format '%b %rt %[var(txn.note)] %ts %ST %Ts%ms %Tr %Ta %[var(txn.rate)] "
        "%U %[var(txn.length)] %[var(txn.deadline)] %s %si %sp "
        "%[var(txn.client)] %[var(txn.host)] %HM %HPO'"
    ),
)
#: These rules follow those that answer by themselves, so a request that gets here is meant for a
#: task.
BACKEND_RULES = (
    "http-request set-log-level err",
    "http-response set-var(txn.rate) be_sess_rate",
    "http-response set-log-level silent if { status lt 500 }",
    (
        "http-response set-log-level info "
        f"if {{ rand,mod(txn.rate) lt {_SAMPLES_PER_SECOND} }} {{ status lt 500 }}"
    ),
)
#: These rules log the Content-Length.  Before HAProxy 2.8, only comparing it with the bytes
#: received shows that a 504 is the fault of a client whose upload has stalled.
#: A client that expects "100 Continue" is exempt, because it may be waiting for the task.
UPLOAD_RULES = (
    ".if version_before(2.8)",
    (
        "http-request set-var(txn.length) req.hdr_val(content-length) "
        f"unless {IS_SAFE} || {{ req.hdr(expect) -m found }}"
    ),
    ".endif",
)
H2C_RULES = (
    (
        "http-request set-var(txn.deadline) req.fhdr(grpc-timeout,1) "
        f"if {{ req.fhdr(grpc-timeout,1) -m reg '^{_GRPC_TIMEOUT}$' }}"
    ),
)
#: `write_note` logs the same fields as the `log-format` above.  It has placeholders for the
#: request's number ("-"), the time to the answer (-1), and the rate, bytes received, Content-Length
#: and gRPC deadline ("- 0 - -").
LUA = """\
local function write_note(txn, state, status)
    local id, now = txn.f:rand(), txn.f:date(0, "ms")
    local began = txn:get_var("txn.began") or now
    txn:set_var("txn.note", id)
    core.log(core.err, table.concat({
        txn.f:be_name(), "-", id, state, status, began, -1, now - began, "- 0 - -",
        txn.f:srv_name() or "<NOSRV>", txn.f:bc_dst() or "-", txn.f:bc_dst_port() or "-",
        txn:get_var("txn.client"), txn:get_var("txn.host"), txn.sf:method(), txn:get_var("txn.path")
    }, " "))
end
"""

#: The fields that a client controls come last, because a long line is cut at its end.
_LINE = re.compile(
    r"(?P<backend>\S+) \S+ (?P<note>\S+) (?P<state>\S\S) (?P<status>-?\d+) (?P<time>\d+) "
    r"(?P<answer_ms>-?\d+) (?P<total_ms>-?\d+) (?P<rate>-|\d+) (?P<received>\d+) "
    rf"(?P<length>-|-?\d+) (?P<deadline>-|{_GRPC_TIMEOUT}) (?P<slot>\S+) (?P<address>\S+) "
    r"(?P<port>-|\d+) (?P<client>\S+) (?P<host>\S+) ?(?P<method>\S*) ?(?P<path>[^?;#]*)"
)
#: The server names that stand for no task.  "asleep" is a dummy server, on which requests are
#: retried while a service starts from zero replicas.
_NON_TASK_SERVERS = ("<NOSRV>", "asleep")
#: The endings by HAProxy's termination state, which says who ended the request and in which phase.
_ENDINGS = {
    "SH": Ending.DROPPED,
    "sH": Ending.TIMED_OUT,
    "PH": Ending.INVALID,
    "SC": Ending.REFUSED,
    "sC": Ending.UNREACHABLE,
    "CC": Ending.CANCELLED,
    "CH": Ending.CANCELLED,
}
#: These count only before the answer: during an upload, or when a client cancels by HTTP/2.
_EARLY_ENDINGS = {
    "SD": Ending.DROPPED,
    "sD": Ending.TIMED_OUT,
    "CD": Ending.CANCELLED,
    "cD": Ending.CANCELLED,
    "cH": Ending.CANCELLED,
}


def build_sample_rules(condition: str) -> tuple[str, ...]:
    """Return the rules that log a sample of the requests that meet `condition`."""
    is_sampled = f"{{ rand,mod(txn.rate) lt {_SAMPLES_PER_SECOND} }}"
    return (
        f"http-request set-var(txn.rate) be_sess_rate if {condition}",
        f"http-request set-log-level info if {condition} {is_sampled}",
    )


class Ring:
    """Finds the new lines of one ring, which HAProxy can only show as a whole."""

    def __init__(self) -> None:
        self._last_line = ""
        #: True if the last reading had so many new lines that others may have been pushed out.
        self.is_flooded = False

    def find_new_lines(self, text: str) -> list[str]:
        """Return the lines that the previous text lacked.

        Each request's line has a unique number.
        """
        new_text = text
        if self._last_line:
            _, _, new_text = text.rpartition(f"{self._last_line}\n")
        self.is_flooded = len(new_text) > _RING_BYTES // 2
        lines = list(filter(None, new_text.split("\n")[:-1]))
        self._last_line = next(filter(_LINE.match, reversed(lines)), self._last_line)
        return lines


def parse_lines(lines: Iterable[str]) -> list[tuple[str, LoggedRequest]]:
    """Return each request with its backend's name, unless a rule of the proxy has answered it.

    A cancelled request has the status under which HAProxy has counted it.
    """
    requests: dict[str | int, tuple[str, LoggedRequest]] = {}
    for number, match in enumerate(filter(None, map(_LINE.match, lines))):
        key = number if match["note"] == "-" else match["note"]
        if key in requests:
            # This line follows a note.  If the note has a status, then Lua has answered, and knows
            # better than HAProxy how the task has failed.
            _, noted = requests[key]
            if noted.status and not _has_client_given_up(match):
                continue
        requests.pop(key, None)
        if ending := _find_ending(match):
            requests[key] = match["backend"], _build_request(match, ending)
    return list(requests.values())


def _has_task(match: re.Match[str]) -> bool:
    return match["slot"] not in _NON_TASK_SERVERS


def _has_client_given_up(match: re.Match[str]) -> bool:
    """Return whether the client is at fault for a request that HAProxy blames on the task.

    HAProxy does that for an expired gRPC call, and before 2.8 for a stalled upload.

    If the task stops reading an upload, HAProxy's timeout for sending to the task expires first,
    and that timeout gives no 504.  So a 504 with an incomplete body is the client's fault.
    The received bytes include the headers, so a whole upload never looks short.
    """
    status = int(match["status"])
    if int(match["answer_ms"]) >= 0 or status == HTTPStatus.SERVICE_UNAVAILABLE:
        return False
    is_short = match["length"] != "-" and int(match["received"]) < int(match["length"])
    return (is_short and status == HTTPStatus.GATEWAY_TIMEOUT) or _is_past_deadline(match)


def _is_past_deadline(match: re.Match[str]) -> bool:
    """Return whether the request has reached its gRPC deadline.

    A gRPC server then resets the stream, often before the client does.
    """
    if (deadline := match["deadline"]) == "-":
        return False
    deadline_ms = int(deadline[:-1]) * _UNITS_MS[deadline[-1]]
    return int(match["total_ms"]) + _DEADLINE_MARGIN_MS >= deadline_ms


def _find_ending(match: re.Match[str]) -> Ending | None:
    state = match["state"]
    status = int(match["status"])
    is_error = status >= HTTPStatus.INTERNAL_SERVER_ERROR
    if int(match["answer_ms"]) >= 0 and state not in _ENDINGS:
        is_stream = status < HTTPStatus.OK or int(match["total_ms"]) >= _STREAM_MS
        # A task may refuse an upload, and close before it has read it.
        is_cut = state in ("SD", "PD") and not is_stream and status < HTTPStatus.BAD_REQUEST
        return Ending.TRUNCATED if is_cut and not _is_past_deadline(match) else Ending.ANSWERED
    ending = _ENDINGS.get(state) or _EARLY_ENDINGS.get(state)
    if ending is Ending.CANCELLED or _has_client_given_up(match):
        return Ending.CANCELLED
    if status == HTTPStatus.SERVICE_UNAVAILABLE and not _has_task(match):
        return Ending.NO_AUTH if state == "PR" else Ending.NO_TASK
    if status == HTTPStatus.TOO_MANY_REQUESTS and not _has_task(match):
        return Ending.RATE_LIMITED
    is_early_answer = state in _EARLY_ENDINGS and status >= HTTPStatus.OK
    if not is_error and (is_early_answer or state == "PH"):  # PH: the request's body was invalid
        return None
    return ending or (Ending.PROXY_ERROR if is_error else None)


def _build_request(match: re.Match[str], ending: Ending) -> LoggedRequest:
    status = int(match["status"])
    answer_ms = int(match["answer_ms"])
    is_sampled = match["rate"] != "-" and status < HTTPStatus.INTERNAL_SERVER_ERROR
    has_address = _has_task(match) and match["port"] != "-"
    return LoggedRequest(
        time_ms=int(match["time"]),
        duration_ms=answer_ms if answer_ms >= 0 else max(0, int(match["total_ms"])),
        ending=ending,
        status=max(0, status),
        client=match["client"],
        address=match["address"] if has_address else "",
        port=int(match["port"]) if has_address else 0,
        host=match["host"][:MAX_TEXT_LENGTH],
        method=match["method"][:MAX_TEXT_LENGTH],
        path=match["path"][:MAX_TEXT_LENGTH],
        weight=max(1, round(int(match["rate"]) / _SAMPLES_PER_SECOND)) if is_sampled else 1,
    )
