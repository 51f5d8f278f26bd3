"""The rule that judges swarmd by its clients' ledger, on ledgers that are written down."""

from types import SimpleNamespace

import pytest

from swarmd.health.notify import messages
from swarmd.model import receiver
from swarmd.sim.checks.ledger import (
    Fault,
    Ledger,
    Notice,
    Period,
    Request,
    Status,
    find_violations,
    parse_message,
)

TITLE = "the proxy of h1 hangs"
PROXY = Fault(0, 100, pattern="proxy")
DISK = Fault(0, 100, pattern="disk")
URGENT = Fault(0, 100, pattern="proxy", needs_person=True)
OUTAGE = range(100)
IN_TIME = range(60, 100)


def make_ledger(failed=(), listed=(), sent=None, cleared=None, asked=range(300), **periods):
    """Five minutes with one request a second.  The arguments are times."""
    notices = [Notice(sent, TITLE), Notice(cleared, TITLE, is_all_clear=True)]
    return Ledger(
        requests=[Request(at, at not in failed) for at in range(300)],
        statuses=[Status(at, (TITLE,) if at in listed else ()) for at in asked],
        notices=[notice for notice in notices if notice.at is not None],
        **periods,
    )


KEPT = {
    "all is well": make_ledger(),
    "mended within a minute": make_ledger(range(60)),
    "two short outages": make_ledger([*range(50), *range(70, 120)]),
    "too few failures": make_ledger(range(0, 300, 7)),
    "named just in time": make_ledger(OUTAGE, IN_TIME, 70, 290, faults=[PROXY]),
    "named, of an unknown cause": make_ledger(OUTAGE, IN_TIME, 70),
    "announced work": make_ledger(OUTAGE, OUTAGE, announced=[Period(0, 100)]),
    "status shows announced work": make_ledger((), OUTAGE, announced=[Period(0, 100)]),
    "a risk is named": make_ledger((), IN_TIME, 70, faults=[URGENT]),
    "a harmless fault is not": make_ledger(faults=[PROXY]),
}
BROKEN = {
    "nothing is said": (make_ledger(OUTAGE), "silence at 60 s"),
    "ten requests a minute": (make_ledger(range(0, 300, 6)), "silence at 60 s"),
    "status is late": (make_ledger(OUTAGE, range(61, 100), 70), "status does not"),
    "status forgets": (make_ledger(OUTAGE, range(80), 70), "silence at 80 s"),
    "status stops answering": (make_ledger(OUTAGE, OUTAGE, 9, asked=range(9)), "status does not"),
    "the message is late": (make_ledger(OUTAGE, IN_TIME, 71), "the receiver does not"),
    "an early all-clear": (make_ledger(OUTAGE, IN_TIME, 70, 90), "silence at 90 s"),
    "a wrong cause": (make_ledger(OUTAGE, IN_TIME, 70, faults=[DISK]), "silence at 60 s"),
    "it outlasts the work": (make_ledger(OUTAGE, announced=[Period(0, 19)]), "silence at 80 s"),
    "a risk only in status": (make_ledger((), IN_TIME, faults=[URGENT]), "a person is needed"),
    "a needless problem": (make_ledger((), [5]), "false alarm at 5 s: status"),
    "a needless message": (make_ledger(sent=5), "false alarm at 5 s: the receiver"),
    "another risk": (make_ledger(sent=5, faults=[DISK]), "false alarm at 5 s"),
    "a problem that stays": (make_ledger([0], range(300)), "false alarm at 121 s"),
    "a message about announced work": (
        make_ledger(OUTAGE, IN_TIME, 70, announced=[Period(0, 100)]),
        "false alarm at 70 s",
    ),
}


@pytest.mark.parametrize("name", KEPT)
def test_the_rule_is_kept(name):
    assert find_violations(KEPT[name]) == []


@pytest.mark.parametrize("name", BROKEN)
def test_the_rule_is_broken(name):
    ledger, words = BROKEN[name]
    (violation,) = find_violations(ledger)
    assert words in violation


@pytest.mark.parametrize("count", [1, 2])
def test_the_notices_of_a_message_are_read_back(count):
    severity = receiver.Severity.CRITICAL
    incident = receiver.Incident(title="h1 is down", since=0, severity=severity)
    sent = [
        messages.all_clear("node/1", incident, 0, ""),
        receiver.Notice(key="proxy/1", severity=severity, title=TITLE, lines=("Next: wait",)),
    ]
    message = messages.message(SimpleNamespace(prefix="swarmd"), sent[:count], {})
    read = parse_message(0, message.title, message.body)
    expected = [("h1 is down", True), (TITLE, False)]
    assert [(notice.title, notice.is_all_clear) for notice in read] == expected[:count]
