"""Customers of the shop: steady orders from the host outside, and what each of them saw."""

import contextlib
import http.client
import json
import socket
import ssl
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from http import HTTPStatus
from typing import Any, NamedTuple

from tests.real.polling import attempts
from tests.real.swarm import RealSwarm
from tools.lab.linux import CLONE_NEWNET, setns

PORT = 8088
SITE = "shop.localhost"
#: Five orders a second, each on a new connection.
_PAUSE_S = 0.2
#: A slow shop gets fewer: about so many at once, which is half of its workers.
_CONCURRENT_ORDERS = 3
_LONGEST_PAUSE_S = 2.0
#: The pace follows the mean time of this many confirmed orders, the latest ones.
_RECENT_ORDERS = 5
_PATIENCE_S = 10.0
_LONGEST_S = 120.0


class Seen(NamedTuple):
    """One order, as its customer saw it."""

    #: the orders' count from 0
    number: int
    #: `time.perf_counter` when it was sent, and when it ended
    began: float
    ended: float
    #: the host that was asked
    place: int
    #: 0 if there was no answer
    status: int = 0
    version: str = ""
    banner: str = ""
    #: its id in the database
    order: int | None = None
    error: str = ""

    @property
    def row(self) -> tuple[int | None, str]:
        """Id and item.  An id alone could be given again by a database that has lost orders."""
        return self.order, f"item-{self.number}"


class Street(NamedTuple):
    """Where the customers are, and what they know of the swarm."""

    #: the path of their network namespace
    namespace: str
    #: the hosts to ask now: their addresses by their numbers
    hosts: Callable[[], dict[int, str]]
    #: the certificate of the routes' CA
    authority: Callable[[], str]

    def threads(self, count: int = 1) -> ThreadPoolExecutor:
        """Threads whose connections come from there."""
        return ThreadPoolExecutor(count, initializer=setns, initargs=(self.namespace, CLONE_NEWNET))


def street_of(swarm: RealSwarm) -> Street:
    """The host outside.  As a load balancer would, it leaves out hosts that are off."""

    def hosts() -> dict[int, str]:
        on = [n for n in swarm.numbers if swarm.lab.init_pid(swarm.host(n)) is not None]
        return {number: swarm.ip(number) for number in on or swarm.numbers}

    def authority() -> str:
        routes: Any = swarm.daemons[1].get("/swarmd/routes")
        return str(routes["CACertificate"])

    return Street(f"/run/netns/{swarm.host(swarm.numbers[-1] + 1)}", hosts, authority)


def outside(swarm: RealSwarm, threads: int = 1) -> ThreadPoolExecutor:
    """Threads whose connections come from the host outside."""
    return street_of(swarm).threads(threads)


def ask(
    address: str,
    method: str,
    item: str = "",
    trust: ssl.SSLContext | None = None,
    path: str = "/orders",
) -> tuple[int, dict[str, Any]]:
    """Status and JSON of a request; with `trust`, by the route.  Call it `outside`."""
    connection = http.client.HTTPConnection(address, PORT, timeout=_PATIENCE_S)
    with contextlib.closing(connection):
        if trust:
            with socket.create_connection((address, 443), _PATIENCE_S) as plain:
                connection.sock = trust.wrap_socket(plain, server_hostname=SITE)
        connection.request(method, path, item.encode(), {"Host": SITE})
        answer = connection.getresponse()
        body = answer.read()
    is_json = answer.headers.get_content_type() == "application/json"
    return answer.status, json.loads(body) if is_json else {"error": body.decode()}


def choose_pause(confirmed_s: Sequence[float]) -> float:
    """Seconds until the next order, given how long each confirmed order has taken.

    A busy machine serves fewer than five orders a second.  At a fixed pace they would pile up until
    the readiness probe times out behind them.  Failed orders do not change the pace.
    """
    recent_s = statistics.fmean(confirmed_s[-_RECENT_ORDERS:]) if confirmed_s else 0.0
    return min(max(_PAUSE_S, recent_s / _CONCURRENT_ORDERS), _LONGEST_PAUSE_S)


class Load:
    """Orders from each host in turn: half by the published port, and half by HTTPS.

    A request is sent five times a second, so that no longer outage goes unseen.  Where a slow shop
    gets no order, it gets a visit of /health, which takes the same way and costs it little.  A visit
    that fails is listed as a failed order.
    """

    def __init__(self, street: Street) -> None:
        self.street = street
        self._trust: ssl.SSLContext | None = None
        self._orders: list[Future[Seen]] = []
        #: each with the number of the order before it
        self._visits: list[tuple[int, Future[Seen]]] = []
        self._confirmed_s: list[float] = []
        self._is_order_due = True

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Order until the block ends.  It may run again; the orders add up."""
        stop = threading.Event()
        self._trust = ssl.create_default_context(cadata=self.street.authority())
        threads = int(_PATIENCE_S / _PAUSE_S)
        with self.street.threads(threads) as customers, ThreadPoolExecutor(1) as clock:
            ticking = clock.submit(self._tick, customers, stop)
            try:
                yield
            finally:
                stop.set()
            ticking.result()

    def mark(self) -> int:
        """The number of the next order, for `seen` and `failed`."""
        self._is_order_due = True  # a visit before that order would not be listed
        return len(self._orders)

    def seen(self, since: int = 0) -> list[Seen]:
        """The orders from a mark until now; waits for those that are under way."""
        return self._list(since, lambda _request: True)

    def list_ended(self, since: int = 0) -> list[Seen]:
        """Like `seen`, but leaves out the orders that are under way."""
        return self._list(since, Future.done)

    def _list(self, since: int, is_wanted: Callable[[Future[Seen]], bool]) -> list[Seen]:
        orders = list(filter(is_wanted, self._orders[since:]))
        visits = [visit for number, visit in self._visits if number >= since and is_wanted(visit)]
        seen = [order.result() for order in orders]
        seen += [visit.result() for visit in visits if visit.result().status != HTTPStatus.OK]
        return sorted(seen, key=lambda one: one.number)

    def failed(self, since: int = 0) -> list[Seen]:
        """Those that were not confirmed."""
        return [one for one in self.seen(since) if one.order is None]

    def next(self, count: int = 15) -> list[Seen]:
        """The next so many orders: enough for each replica to take some."""
        since = self.mark()
        assert any(len(self._orders) >= since + count for _ in attempts(_LONGEST_S)), (
            "no orders are sent"
        )
        return self.seen(since)

    def _tick(self, customers: ThreadPoolExecutor, stop: threading.Event) -> None:
        paused_s = 0.0
        while not stop.wait(_PAUSE_S):
            paused_s += _PAUSE_S
            number = len(self._orders)
            if self._is_order_due or paused_s >= choose_pause(self._confirmed_s):
                self._is_order_due = False
                paused_s = 0.0
                self._orders.append(
                    customers.submit(self._order, number, *self._choose_way(number))
                )
            else:
                way = self._choose_way(len(self._visits))
                visit = customers.submit(self._send, number - 1, *way, "GET", "/health")
                self._visits.append((number - 1, visit))

    def _choose_way(self, turn: int) -> tuple[int, str, ssl.SSLContext | None]:
        """Return a host's number, its address, and the trust for HTTPS if that is the way."""
        places = list(self.street.hosts().items())
        trust = self._trust if turn % 4 < 2 else None  # with two hosts, each gets both kinds
        return *places[turn % len(places)], trust

    def _order(self, number: int, place: int, address: str, trust: ssl.SSLContext | None) -> Seen:
        seen = self._send(number, place, address, trust, "POST", "/orders")
        if seen.order is not None:
            self._confirmed_s.append(seen.ended - seen.began)
        return seen

    def _send(
        self,
        number: int,
        place: int,
        address: str,
        trust: ssl.SSLContext | None,
        method: str,
        path: str,
    ) -> Seen:
        sent = Seen(number, time.perf_counter(), 0, place)
        item = sent.row[1] if method == "POST" else ""
        try:
            status, body = ask(address, method, item, trust, path)
        except (OSError, http.client.HTTPException) as error:
            status = 0
            body = {"error": repr(error)}
        told = {key: body[key] for key in ("version", "banner", "error") if key in body}
        return sent._replace(ended=time.perf_counter(), status=status, order=body.get("id"), **told)
