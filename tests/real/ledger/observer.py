"""Keeps the ledger of a shop under load: its orders, `status`, and a receiver's messages.

with observe(shop) as observer:
    with observer.fault("proxy"):
        ...
    observer.await_recovery()
assert find_violations(observer.read()) == []
"""

import contextlib
import http.client
import re
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from swarmd.sim.checks.ledger import (
    AFTERMATH_S,
    MAX_GAP_S,
    OUTAGE_S,
    Fault,
    Ledger,
    Period,
    Request,
    Status,
    is_named,
    parse_message,
    parse_status,
)
from tests.real.polling import attempts
from tests.real.receivers import Inbox, webhook
from tests.real.shop import Shop
from tests.real.shop_load import outside
from tools.lab.lab import LabError

_STATUS_INTERVAL_S = 1.0


@contextlib.contextmanager
def observe(shop: Shop) -> Iterator[Observer]:
    """Each ledger has a new receiver, which knows of no earlier incident."""
    swarm = shop.swarm
    stop = threading.Event()
    with contextlib.ExitStack() as stack, outside(swarm) as thread:
        server = webhook(swarm.ip(swarm.numbers[-1] + 1))
        inbox = thread.submit(stack.enter_context, server).result()
        added = shop.swarmd("notify", "add", "ledger", inbox.address)
        assert added.returncode == 0, added.stdout
        stack.callback(shop.swarmd, "notify", "rm", "ledger")
        observer = Observer(shop, inbox)
        polling = stack.enter_context(ThreadPoolExecutor(1)).submit(observer.poll_status, stop)
        stack.callback(stop.set)
        yield observer
    polling.result()


class Observer:
    """Times are seconds since its start."""

    def __init__(self, shop: Shop, inbox: Inbox) -> None:
        self._shop = shop
        self._inbox = inbox
        self._start = time.perf_counter()
        self._first_order = shop.load.mark()
        self._statuses: list[Status] = []
        self._announced: list[Period] = []
        self._faults: list[Fault] = []

    @property
    def now(self) -> float:
        return time.perf_counter() - self._start

    def poll_status(self, stop: threading.Event) -> None:
        """Ask the first manager that answers for the list that `swarmd status` prints."""
        swarm = self._shop.swarm
        while not stop.wait(_STATUS_INTERVAL_S):
            for number in swarm.numbers:
                with contextlib.suppress(LabError, OSError, http.client.HTTPException):
                    problems = swarm.get(number, "/swarmd/problems")
                    self._statuses.append(parse_status(self.now, problems))
                    break

    def read(self) -> Ledger:
        """The ledger so far."""
        return Ledger(
            requests=[
                Request(seen.ended - self._start, seen.order is not None)
                for seen in self._shop.load.list_ended(self._first_order)
            ],
            statuses=list(self._statuses),
            notices=[
                notice
                for letter in self._inbox.letters
                for notice in parse_message(letter.at - self._start, letter.title, letter.body)
            ],
            announced=self._announced,
            faults=self._faults,
        )

    @contextlib.contextmanager
    def announce(self, name: str = "") -> Iterator[None]:
        """The block is planned work.  It ends when the shop takes orders again."""
        print(f"{self.now:6.0f} s  planned work {name}")  # noqa: T201 - pytest shows it with a failure
        self._announced.append(work := Period(self.now))
        yield
        self._await_orders()
        work.end = self.now

    @contextlib.contextmanager
    def fault(self, pattern: str, *, needs_person: bool = False) -> Iterator[None]:
        """The block breaks something.  Then wait until swarmd has mended or named it, or is late.

        The fault lasts until `await_recovery`.
        """
        fault = Fault(self.now, pattern=pattern, needs_person=needs_person)
        self._faults.append(fault)
        yield
        broken_at = self.now
        for _ in attempts(2 * OUTAGE_S):
            ledger = self.read()
            failures = [request.at for request in ledger.requests if not request.is_served]
            is_mended = not needs_person and self.now - max([broken_at, *failures]) > MAX_GAP_S
            if is_mended or (ledger.statuses and is_named(ledger, fault, ledger.statuses[-1].at)):
                return

    def await_failure(self) -> None:
        """Make sure that a fault reaches the clients."""
        self._shop.swarm.eventually(
            "an order fails", lambda: not all(request.is_served for request in self.read().requests)
        )

    def await_recovery(self) -> None:
        """After the repair, wait until `status` is empty, or is late."""
        self._await_orders()
        repaired_at = self.now
        for fault in self._faults:
            fault.end = min(fault.end, repaired_at)
        for _ in attempts(AFTERMATH_S + MAX_GAP_S):
            if any(status.at > repaired_at and not status.problems for status in self._statuses):
                break
        assert self._statuses[-1].at > repaired_at, "status does not answer"

        def is_delivered() -> bool:
            receivers = self._shop.swarm.get(1, "/swarmd/receivers")
            return not any(receiver["Waiting"] for receiver in receivers)

        self._shop.swarm.eventually("no message is on its way", is_delivered)

    def _await_orders(self) -> None:
        shop = self._shop
        shop.swarm.settled("shop_db", 1)
        shop.swarm.settled("shop_web", 3)
        shop.swarm.eventually(
            "no order fails", lambda: all(seen.order for seen in shop.load.next())
        )


def describe(ledger: Ledger) -> str:
    """A timeline, with the first and last failure, and each change of the titles in `status`."""
    failures = sorted(request.at for request in ledger.requests if not request.is_served)
    events = [(fault.start, f"fault: {fault.pattern}") for fault in ledger.faults]
    events += [(fault.end, "repaired") for fault in ledger.faults]
    if failures:
        events += [(failures[0], "first failure"), (failures[-1], "last failure")]
    previous: list[str] = []
    for status in ledger.statuses:
        titles = [re.sub(r"\d+|: .*", "", problem) for problem in status.problems]
        if titles != previous:
            events.append((status.at, f"status: {list(status.problems)}"))
        previous = titles
    events += [(note.at, f"message: {note.title}: {note.text!r}") for note in ledger.notices]
    lines = [f"{at:6.0f} s  {text}" for at, text in sorted(events)]
    return "\n".join([f"{len(failures)} of {len(ledger.requests)} orders failed", *lines])
