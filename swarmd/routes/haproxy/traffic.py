"""Reads from one HAProxy process what each backend has done since the last reading.

A *reading* queries the counters of `show stat`, and the two ring buffers of the request log.  An
idle proxy costs one command, and only backends with new requests are asked for their servers.

A *slot* is the server name in a row of `show stat`.  "BACKEND" names the row of the whole backend,
and "asleep" is the dummy server at which requests wait for a service with zero replicas.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from swarmd.ports.traffic import Ending, LoggedRequest, Tally, Traffic
from swarmd.routes.haproxy.config import FRONTEND
from swarmd.routes.haproxy.request_log import FAILURES_RING, SAMPLES_RING, Ring, parse_lines
from swarmd.routes.haproxy.slots import FINAL_ANSWERS

_CONNECT_FAILURES = ("econ", "wretr", "wredis")
_ABORTS = ("srv_abrt", "cli_abrt", "eresp", "dresp")
_COLUMNS = ("stot", "scur", "req_tot", "hrsp_1xx", *FINAL_ANSWERS, *_CONNECT_FAILURES, *_ABORTS)
_UNANSWERED = (Ending.DROPPED, Ending.TIMED_OUT, Ending.INVALID)
_SAMPLED = (Ending.TRUNCATED, Ending.RATE_LIMITED)
#: The most commands that are sent in one line, which must fit into HAProxy's buffer.
_BATCH_SIZE = 50

#: The address and counters of each row of `show stat`, keyed by its backend and server.
_Rows = dict[tuple[str, str], tuple[str, Counter[str]]]
#: For each row of a backend: the slot, the address, and what the counters have gained.
_Growths = Sequence[tuple[str, str, Counter[str]]]


class TrafficReader:
    """Reads the traffic of one process.  `ask` sends it commands, and may raise OSError."""

    def __init__(self, ask: Callable[[Sequence[str]], Awaitable[str]]) -> None:
        self._ask = ask
        self._rows: _Rows = {}
        self._failures = Ring()
        self._samples = Ring()
        #: For each backend, the 5xx answers that were the client's fault and are still to be
        #: subtracted.  HAProxy 2.4 counts a 503 if a client leaves while it connects to a task.  A
        #: stalled upload gets 504, and an expired gRPC call 502.  The log is read after the
        #: counters, so it may be one reading ahead.
        self._false_errors = Counter[str]()
        #: True if an earlier swarmd started the process.  The first reading's requests may then be
        #: old.
        self.is_adopted = True

    async def read(self) -> dict[str, Traffic]:
        """Return the traffic since the last reading, by backend.

        If the call fails or is cancelled, the next reading includes these requests.
        """
        rows = await self._read_changed_rows([f"show stat {FRONTEND} 1 -1"])
        if not rows:
            self.is_adopted = False
            return {}
        backends = await self._read_changed_rows(["show stat -1 2 -1"])
        rows |= backends
        rows |= await self._read_changed_rows([f"show stat {name} 4 -1" for name, _ in backends])
        logs = await self._read_logs()
        growths = defaultdict[str, list[tuple[str, str, Counter[str]]]](list)
        for (name, slot), (address, counters) in rows.items():
            _, before = self._rows.get((name, slot), ("", Counter[str]()))
            growth = counters - before
            growth["scur"] = counters["scur"]  # Open requests are a gauge, not a sum.
            if slot == "BACKEND" and (count := min(growth["hrsp_5xx"], self._false_errors[name])):
                growth["hrsp_5xx"] -= count
                self._false_errors[name] -= count
            growths[name].append((slot, address, +growth))  # `+` drops the counters that are 0
        self._rows |= rows
        if self.is_adopted:
            self.is_adopted = False
            return {name: Traffic(log=log) for name, log in logs.items()}
        return {
            name: _sum_up(growths[name], logs.get(name, ()), is_flooded=self._failures.is_flooded)
            for name in {**growths, **logs}
        }

    async def _read_changed_rows(self, commands: Sequence[str]) -> _Rows:
        rows: _Rows = {}
        for first in range(0, len(commands), _BATCH_SIZE):
            rows.update(_parse_rows(await self._ask(commands[first : first + _BATCH_SIZE])))
        return {key: row for key, row in rows.items() if row != self._rows.get(key)}

    async def _read_logs(self) -> Mapping[str, Sequence[LoggedRequest]]:
        failures = await self._ask([f"show events {FAILURES_RING}"])
        samples = await self._ask([f"show events {SAMPLES_RING}"])
        logs = defaultdict[str, list[LoggedRequest]](list)
        for ring, text in ((self._failures, failures), (self._samples, samples)):
            for name, request in parse_lines(ring.find_new_lines(text)):
                is_sample = request.ending in _SAMPLED or not request.has_failed
                # A failure is in both rings, so take each request from only one of them.
                source_ring = self._samples if is_sample else self._failures
                if ring is not source_ring:
                    continue
                if request.ending is Ending.CANCELLED:
                    if request.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                        self._false_errors[name] += 1
                    logs[name].append(replace(request, status=0))
                else:
                    logs[name].append(request)
        return logs


def count_silent_drops(log: Sequence[LoggedRequest]) -> int:
    """Count the requests that got no status, and so are missing from HAProxy's counters."""
    return sum(request.ending in _UNANSWERED and not request.status for request in log)


def _parse_rows(text: str) -> Iterator[tuple[tuple[str, str], tuple[str, Counter[str]]]]:
    """Yield the rows that have counted something.  There may be thousands, of 200 columns each."""
    index: dict[str, int] = {}
    for line in text.splitlines():
        if line.startswith("# pxname"):
            index = index or {name: number for number, name in enumerate(line.split(","))}
        elif index and len(cells := line.split(",", index["addr"] + 1)) > index["addr"]:
            values = ((name, cells[index[name]]) for name in _COLUMNS)
            if counters := {name: int(value) for name, value in values if value not in ("", "0")}:
                address = cells[index["addr"]].rpartition(":")[0]
                yield (cells[0], cells[1]), (address, Counter(counters))


def _count_answers(growth: Counter[str], failures: int) -> int:
    """Count the answers that a server has given.

    `hrsp_1xx` counts both 101, which is a WebSocket's answer, and the interim 100 and 103.  So it
    is used only for the new requests that have not ended otherwise.  If none has ended, all of it
    counts, because a task whose handshakes outlast a reading must not seem silent.
    """
    final = sum(growth[name] for name in FINAL_ANSWERS)
    if not (final or failures):
        return growth["hrsp_1xx"]
    not_ended = max(0, growth["stot"] - final - failures)
    return final + min(growth["hrsp_1xx"], not_ended)


def _estimate_unanswered(growths: _Growths) -> Counter[str]:
    """Estimate each task's unanswered requests from the counters alone, by address.

    This is for when the log has overflowed.  The result is the higher of two estimates, both of
    which are too low:

    - The 5xx that the proxy itself has sent are divided among the tasks in proportion to their
      `eresp` and `dresp`.  Those two cannot be used directly, as they count some requests twice.
    - No counter has the requests that a task dropped silently.  They show only as new requests that
      are neither open nor have ended.  An interim answer hides such a request, because it cannot be
      told from a WebSocket's answer.
    """
    proxy_errors = 0
    failures = Counter[str]()
    missing = Counter[str]()
    for slot, address, growth in growths:
        proxy_errors += growth["hrsp_5xx"] if slot == "BACKEND" else -growth["hrsp_5xx"]
        if address and slot not in ("BACKEND", "asleep"):
            failures[address] += growth["eresp"] + growth["dresp"]
            accounted_for = ("scur", "cli_abrt", "hrsp_1xx", *FINAL_ANSWERS, *_CONNECT_FAILURES)
            missing[address] += growth["stot"] - sum(growth[name] for name in accounted_for)
    total = max(1, proxy_errors, failures.total())
    shares = Counter({key: count * proxy_errors // total for key, count in failures.items()})
    return missing | shares  # the union of two Counters has the higher count of each key


def _count_held(growths: _Growths) -> int:
    """Count the new requests that wait for a service at zero replicas.

    The count comes from the backend, because the slot `asleep` also counts each retry.
    """
    by_slot = {slot: growth for slot, _, growth in growths}
    if not by_slot.get("asleep") or (backend := by_slot.get("BACKEND")) is None:
        return 0
    # The route's own rules answer redirects and refusals at once.
    return max(0, backend["stot"] - backend["hrsp_3xx"] - backend["hrsp_4xx"])


def _sum_up(growths: _Growths, log: Sequence[LoggedRequest], *, is_flooded: bool) -> Traffic:
    """Combine a backend's counters and log into its traffic.

    A server's row counts the responses of its task.  The backend's row also counts the responses
    that the proxy itself has sent.
    """
    tasks = defaultdict[str, Tally](Tally)
    errors = count_silent_drops(log)
    truncations = Counter[str]()
    unanswered = Counter[str]()
    for request in log:
        if request.ending in _UNANSWERED:
            unanswered[request.address] += 1
        elif request.ending is Ending.TRUNCATED:
            truncations[request.address] += request.weight
    if is_flooded:
        # The log has overflowed, perhaps through another route, and may lack this route's lines.
        unanswered |= _estimate_unanswered(growths)
    for address, count in unanswered.items():
        tasks[address] += Tally(requests=count, errors=count, dropped=count)
    for slot, address, growth in growths:
        if slot == "BACKEND":
            errors += growth["hrsp_5xx"]
        elif address and growth and slot != "asleep":
            unreachable = sum(growth[name] for name in _CONNECT_FAILURES)
            # Take the smaller of two counts of truncated responses: the log has only a sample of
            # them, and the counters also include streams that ended normally.  A body that turns
            # invalid is counted only in `eresp`.
            truncated = min(truncations[address], max(growth["srv_abrt"], growth["eresp"]))
            errors += truncated
            tasks[address] += Tally(
                requests=_count_answers(growth, unanswered[address] + unreachable) + unreachable,
                errors=growth["hrsp_5xx"] + unreachable + truncated,
                dropped=truncated,
                unreachable=unreachable,
                client_errors=growth["hrsp_4xx"],
                started=growth["stot"],
            )
    attempts = sum(tasks.values(), Tally())
    if is_flooded:
        errors = max(errors, attempts.errors - attempts.unreachable)
    total = Tally(
        requests=attempts.successes + attempts.client_errors + errors,
        errors=errors,
        dropped=attempts.dropped,
        client_errors=attempts.client_errors,
        started=attempts.started if tasks else _count_held(growths),
    )
    return Traffic(total=total, tasks=dict(tasks), log=log)
