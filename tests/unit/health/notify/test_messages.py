"""The text of messages."""

import pytest

from swarmd.health.notify.messages import message, next_notices
from swarmd.model.receiver import Notice, Receiver, Severity

OPS = Receiver(id="r", name="ops", service="JSON", prefix="swarmd")


def notice(line: str) -> Notice:
    return Notice(key="k", severity=Severity.WARNING, title="web", lines=(line,), task_id="t")


@pytest.mark.parametrize(
    "text", ["@everyone", "<!channel>", "<@U1>", "[bank](http://x)", "\x1b[2J"]
)
def test_a_cause_or_a_log_line_mentions_nobody_and_disguises_no_link(text: str) -> None:
    assert text not in message(OPS, [notice(text)], {"t": [text]}).body


def test_the_title_is_that_of_the_worst_notice() -> None:
    over = Notice(key="o", severity=None, title="resolved: db", lines=())
    sent = message(OPS, [over, notice("why")], {})
    assert (sent.title, sent.kind) == ("swarmd: web (and 1 more)", "warning")


def test_a_backlog_with_long_logs_fits_a_push_service_and_keeps_the_last_lines() -> None:
    notices = next_notices([notice("ü" * 250)] * 50)
    sent = message(OPS, notices, {"t": [f"{number} {'ß' * 100}" for number in range(50)]})
    assert len(notices) == 3
    assert len(f"{sent.title}\n{sent.body}".encode()) < 4096
    assert sent.body.count("\n  49 ß") == 3
