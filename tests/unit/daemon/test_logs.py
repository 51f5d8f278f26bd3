"""The daemon's log, for people."""

import logging
import os
import re
import subprocess
import sys

from swarmd.daemon.logs import TextFormatter


def test_an_event_is_one_line_whatever_others_have_written() -> None:
    record = logging.makeLogRecord(
        {"msg": "task %s", "args": ("a\nb",), "levelname": "INFO", "err": "x\n2026 ERROR \x1b[2J"}
    )
    text = TextFormatter().format(record)
    assert text.endswith(r" INFO task a\nb err=x\n2026 ERROR \x1b[2J")


def test_a_traceback_keeps_its_lines() -> None:
    record = logging.makeLogRecord({"msg": "failed", "levelname": "ERROR"})
    record.exc_info = (ValueError, ValueError("a\nb \x1b[2J"), None)
    assert TextFormatter().format(record).split("\n")[1:] == ["ValueError: a", r"b \x1b[2J"]


def test_seconds_are_logged_to_the_millisecond() -> None:
    record = logging.makeLogRecord({"msg": "waiting", "pause_s": 0.05669113447075917})
    assert TextFormatter().format(record).endswith("waiting pause_s=0.057")


def test_the_journal_gets_the_priority_of_each_line(tmp_path) -> None:
    code = (
        "import logging; from swarmd.daemon.logs import set_up; set_up('debug', 'text'); "
        "logging.debug('a'); logging.info('b'); logging.warning('c'); "
        "logging.error('d', exc_info=ValueError())"
    )
    for is_journal in (True, False):
        with (tmp_path / "log").open("w+") as log:
            status = os.fstat(log.fileno())
            stream = f"{status.st_dev}:{status.st_ino + (not is_journal)}"
            environment = os.environ | {"JOURNAL_STREAM": stream}
            subprocess.run([sys.executable, "-c", code], stderr=log, env=environment, check=True)
        priorities = re.findall(r"(?m)^<(\d)>", (tmp_path / "log").read_text())
        assert priorities == (["7", "6", "4", "3", "3"] if is_journal else [])
