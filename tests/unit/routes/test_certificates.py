"""The decisions about certificates by ACME."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.cluster import HOUR
from swarmd.model.routing.certificate import Certificate
from swarmd.model.routing.routes import ACME_DIRECTORY, ACME_EMAIL, option
from swarmd.model.spec import SECOND
from swarmd.ports.acme import Account, AcmeError
from swarmd.routes.certificates import Wish, account_failed, failed, paused_until, renewal

DAY = 24 * HOUR


def wish(directory: str = "https://ca.example.com/", roots: str = "") -> Wish:
    return Wish(account=Account(directory=directory, email="ops@example.com", roots=roots))


@pytest.mark.parametrize(
    ("host", "by_public", "by_private"),
    [
        ("shop.example.com", True, True),
        ("test.example.com", True, True),
        ("*.example.com", False, False),
        ("shop.test", False, True),
        ("db.corp.internal", False, True),
        ("nas.home.arpa", False, True),
        ("shop", False, True),
        ("localhost", False, False),
        ("shop.localhost", False, False),
    ],
)
def test_only_names_that_the_ca_can_verify_are_ordered(host, by_public, by_private):
    private = (wish(roots="pem"), wish("https://ca.internal/d"), wish("https://10.0.0.1:9000/d"))
    assert wish().covers(host) is by_public
    assert {one.covers(host) for one in private} == {by_private}


@pytest.mark.parametrize(
    ("life", "hint", "owed"),
    [
        (90 * DAY, None, 60 * DAY),
        (30 * SECOND, None, 20 * SECOND),
        (90 * DAY, 80 * DAY + SECOND, 80 * DAY),
        (90 * DAY, 100 * DAY, 90 * DAY),
        (90 * DAY, -DAY, HOUR),
        (SECOND, None, 10 * SECOND),
    ],
)
def test_renewal_follows_the_hint_or_two_thirds_of_the_lifetime(life, hint, owed):
    early = owed - renewal(Certificate(host="a", expires_at=life), Certificate(host=""), hint)
    assert 0 <= early < (HOUR if owed > DAY else 1)


def test_the_renewals_of_an_hour_share_a_moment_that_differs_between_swarms():
    def moments(thumbprint: str) -> set[int]:
        account = Certificate(host="", thumbprint=thumbprint)
        issued = (Certificate(host="a", expires_at=90 * DAY + n * 600 * SECOND) for n in range(20))
        return {renewal(one, account) % HOUR for one in issued}

    assert len(moments("one")) == len(moments("other")) == 1
    assert moments("one") != moments("other")


def test_a_refused_host_fails_less_than_five_times_an_hour_until_the_settings_change():
    record = Certificate(host="a", url="order")
    times = [0]
    for _ in range(30):
        record = failed(record, wish(), AcmeError("no"), times[-1])
        times.append(paused_until(record, wish()))
    assert (times[4] > HOUR, times[-1] - times[-2], record.url) == (True, DAY, "")
    assert paused_until(record, wish(roots="pem")) == 0


@pytest.mark.parametrize(
    ("error", "host_waits_s", "all_wait_s", "order"),
    [
        (AcmeError("refused"), 300, 0, ""),
        (AcmeError("limited", wait_s=7200), 7200, 60, ""),
        (AcmeError("down", is_down=True), 0, 15, "order"),
        (AcmeError("busy", is_down=True, wait_s=900), 0, 900, "order"),
    ],
)
def test_a_failure_pauses_its_host_or_all(error, host_waits_s, all_wait_s, order):
    record = failed(Certificate(host="a", url="order"), wish(), error, 0)
    account = account_failed(Certificate(host="", url="account"), wish(), error, 0)
    assert (record.retry_at, record.url) == (host_waits_s * SECOND, order)
    assert account.retry_at == all_wait_s * SECOND


@pytest.mark.parametrize(
    ("label", "text"),
    [
        *((ACME_EMAIL, text) for text in ("ops", "a@b", "a@b.c,d@e.f", "a b@c.de", "a@b.de\n")),
        *((ACME_DIRECTORY, f"https://{x}") for x in ("", "u:p@ca.test/", "ca.test:99999", "[:]/")),
        (ACME_DIRECTORY, "http://ca.test/"),
    ],
)
def test_a_bad_setting_is_refused_with_an_example(label, text):
    with pytest.raises(InvalidArgumentError, match="such as"):
        option({label: text}, label)
