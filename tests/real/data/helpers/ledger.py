"""A client of PostgreSQL notes each confirmed row, and its ledger holds swarmd to a forecast."""

import contextlib
import itertools
import socket
import struct
import threading
import time
from collections.abc import Iterator
from typing import BinaryIO

from tests.forecasts import parse_failover_delay, parse_loss
from tests.real.data.helpers.plain_stack import Database
from tests.real.pools import run_on
from tests.real.shop_load import outside
from tools.lab.waits import Promised, stretch

_PORT = 5432
#: What the service `db` needs for a ledger.
PUBLISHED = {"ports": [f"{_PORT}:{_PORT}"]}
_WRITE_INTERVAL_S = 0.2
_CONNECT_TIMEOUT_S = 2
#: A commit may be slow, but a peer that acknowledges nothing for this long is dead.
_SILENCE_TIMEOUT_MS = 15_000
_COMMIT_TIMEOUT_S = 60
#: A delay counts from the moment at which a node is marked down.  This also covers PostgreSQL's start.
_DETECTION_AND_START_S = 30
#: A copy's time is that of its beginning.
_LOSS_TOLERANCE_S = 2
_PROTOCOL_VERSION = 3 << 16
_TRUST_ALL = (
    "COPY (VALUES ('local all all trust'), ('host all all all trust')) "
    "TO '/var/lib/postgresql/data/pg_hba.conf'"
)


class Ledger:
    """Its times are those of `time.perf_counter`."""

    def __init__(self, database: Database) -> None:
        self._database = database
        #: when each row was confirmed
        self._confirmed: dict[int, float] = {}
        self._rows = itertools.count()

    def write_rows(self, stop: threading.Event) -> None:
        """Write through one connection to host 1, and open another only after a failure."""
        while not stop.wait(_WRITE_INTERVAL_S):
            with contextlib.suppress(OSError), _connect(self._database.swarm.ip(1)) as stream:
                while not stop.wait(_WRITE_INTERVAL_S):
                    row = next(self._rows)
                    _send(stream, b"Q", f"INSERT INTO ledger VALUES ({row})\0".encode())
                    self._confirmed[row] = time.perf_counter()

    def forget(self, rows: set[int]) -> None:
        """Judge these rows no more, because the user has given them up."""
        for row in rows:
            del self._confirmed[row]

    def list_confirmed(self, before: float) -> set[int]:
        return {row for row, at in self._confirmed.copy().items() if at < before}

    def list_missing(self, before: float) -> set[int]:
        """The rows that were confirmed before that time, and that the database lacks now."""
        confirmed = self.list_confirmed(before)
        assert confirmed, "the ledger is too young to judge"
        _, rows = self._database.query("SELECT id FROM ledger")
        return confirmed - set(map(int, rows.split()))

    def await_row(self, timeout_s: float = 60) -> None:
        """Wait for a row that is sent from now on.  One more may be under way."""
        count = len(self._confirmed) + 2
        self._database.swarm.eventually(
            "a row is confirmed", lambda: len(self._confirmed) >= count, timeout_s
        )


@contextlib.contextmanager
def keep_ledger(database: Database) -> Iterator[Ledger]:
    """Meanwhile the host outside writes five rows a second."""
    assert database.query("CREATE TABLE ledger (id int)")[1] == "CREATE TABLE"
    assert database.query(_TRUST_ALL)[1] == "COPY 2"
    assert database.query("SELECT pg_reload_conf()")[1] == "t"
    ledger = Ledger(database)
    stop = threading.Event()
    with outside(database.swarm) as thread:
        writing = thread.submit(ledger.write_rows, stop)
        try:
            ledger.await_row()
            yield ledger
        finally:
            stop.set()
    writing.result()


def check_death_of_home(database: Database, ledger: Ledger) -> None:
    """Read the forecast, cut the home's power, and compare by time and by rows."""
    swarm = database.swarm
    ledger.await_row()
    database.home, _ = database.count_rows()
    printed = run_on(swarm, 1, "swarmd protect --dry-run app")
    sentence = printed.splitlines()[0]
    delay_s = parse_failover_delay(sentence)
    loss_s = parse_loss(sentence)
    assert sentence.startswith(f"If host{database.home} dies"), printed
    assert delay_s is not None, printed
    assert loss_s is not None, printed

    died_at = time.perf_counter()
    swarm.lab.poweroff(swarm.host(database.home))
    ledger.await_row(Promised(delay_s + stretch(_DETECTION_AND_START_S)))
    outage_s = time.perf_counter() - died_at
    lost_rows = ledger.list_missing(died_at)
    print(f"{sentence}\nIt took {outage_s:.0f}s, and lacks {len(lost_rows)} rows.")  # noqa: T201
    assert database.runs_elsewhere()
    assert ledger.list_missing(died_at - loss_s - stretch(_LOSS_TOLERANCE_S)) == set()


@contextlib.contextmanager
def _connect(address: str) -> Iterator[BinaryIO]:
    with socket.create_connection((address, _PORT), _CONNECT_TIMEOUT_S) as connection:
        connection.settimeout(stretch(_COMMIT_TIMEOUT_S))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _SILENCE_TIMEOUT_MS)
        with connection.makefile("rwb") as stream:
            _send(stream, b"", struct.pack("!I", _PROTOCOL_VERSION) + b"user\0postgres\0\0")
            yield stream


def _send(stream: BinaryIO, kind: bytes, body: bytes) -> None:
    """Send a message of PostgreSQL's protocol, and wait until the server is ready for the next."""
    stream.write(kind + struct.pack("!I", len(body) + 4) + body)
    stream.flush()
    while len(header := stream.read(5)) == 5:
        answer_kind, length = struct.unpack("!cI", header)
        answer = stream.read(length - 4)
        if answer_kind == b"E":
            raise ConnectionError(answer)
        if answer_kind == b"Z":
            return
    raise ConnectionError("the server has closed the connection")
