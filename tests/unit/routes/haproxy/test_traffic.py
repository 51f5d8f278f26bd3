"""Readings that need another version of HAProxy, or exact timing."""

import asyncio
from collections.abc import Sequence

import pytest

from swarmd.ports.traffic import Ending, Traffic
from swarmd.routes.haproxy.traffic import _COLUMNS, TrafficReader


class Process:
    """One backend with one server.  All rows have the same counters."""

    def __init__(self) -> None:
        self.log = ""
        self._counters = dict.fromkeys(_COLUMNS, 0)
        self._reader = TrafficReader(self._ask)
        self._reader.is_adopted = False

    async def _ask(self, commands: Sequence[str]) -> str:
        if commands[0].startswith("show events"):
            return self.log
        row = {"1": "routes,FRONTEND", "2": "web,BACKEND", "4": "web,t0"}[commands[0].split()[3]]
        cells = ",".join(map(str, self._counters.values()))
        return f"# pxname,svname,{','.join(_COLUMNS)},addr,\n{row},{cells},10.0.0.5:80,\n"

    def read(self, **counters: int) -> Traffic:
        self._counters |= counters
        return asyncio.run(self._reader.read())["web"]


@pytest.mark.parametrize("slot", ["t0", "asleep"])
@pytest.mark.parametrize("already_counted", [0, 1])
def test_the_503_of_haproxy_2_4_for_a_client_that_left_is_no_error(slot: str, already_counted: int):
    process = Process()
    process.log = f"web 1 - CC 503 1000 -1 5 - 90 - - {slot} 10.0.0.5 80 192.0.2.1 a.test GET /\n"
    traffic = process.read(stot=1, hrsp_5xx=already_counted)
    assert [(request.ending, request.status) for request in traffic.log] == [(Ending.CANCELLED, 0)]
    assert traffic.total.errors == 0
    assert process.read(stot=2, hrsp_5xx=2).total.errors == 1


@pytest.mark.parametrize(
    ("line", "ending", "errors"),
    [
        # An upload stalls, or has arrived whole.
        ("sH 504 1000 -1 60000 - 500 9000 -", Ending.CANCELLED, 0),
        ("cH 408 1000 -1 60000 - 500 9000 -", Ending.CANCELLED, 0),
        ("sH 504 1000 -1 60000 - 9200 9000 -", Ending.TIMED_OUT, 1),
        ("SH 502 1000 -1 5 - 500 9000 -", Ending.DROPPED, 1),
        # A gRPC call ends at its deadline, or before.
        ("SH 502 1000 -1 299 - 500 - 300m", Ending.CANCELLED, 0),
        ("SD 200 1000 3 2000 1 500 - 2S", Ending.ANSWERED, 0),
        ("SH 502 1000 -1 200 - 500 - 300000u", Ending.DROPPED, 1),
        ("SC 503 1000 -1 3000 - 500 - 1S", Ending.REFUSED, 1),
        # A body turns invalid, as later versions log it.
        ("PD 200 1000 3 100 1 500 - -", Ending.TRUNCATED, 1),
    ],
)
def test_a_task_is_blamed_only_for_its_own_failures(line: str, ending: Ending, errors: int):
    process = Process()
    process.log = f"web 1 - {line} t0 10.0.0.5 80 192.0.2.1 a.test POST /\n"
    traffic = process.read(stot=1, eresp=1, **{f"hrsp_{line[3]}xx": 1})
    assert ([request.ending for request in traffic.log], traffic.total.errors) == ([ending], errors)


def test_websockets_count_beside_other_answers_and_after_a_slow_handshake():
    process = Process()
    assert process.read(stot=6, hrsp_1xx=2, hrsp_4xx=3).total.successes == 2
    assert process.read(hrsp_1xx=3).total.successes == 1
