"""`swarmd sender`: the process that hands one message to Apprise.

It reads `[address, message]` as JSON, and without a message only checks the address.  It prints
the name of the service; or why it has failed, and then exits with 1.
"""

import json
import logging
import re
import sys
from typing import NoReturn
from urllib.parse import parse_qsl, urlencode, urlsplit, urlunsplit

import apprise

#: Apprise logs the cause of a failed connection only for debugging, and with the whole address.
_CAUSES = re.compile(
    r"Connection refused|Name or service not known|failure in name resolution|timed out"
    r"|No route to host|Network is unreachable|certificate verify failed[\w :,-]*|\(5\d\d, b'[^']*'\)"
)
_FORMS = "Apprise's forms are listed at https://github.com/caronc/apprise"


class _Complaints(logging.Handler):
    """Collects why Apprise has failed."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: dict[str, None] = {}

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.WARNING:
            self.texts[record.getMessage().rstrip(".")] = None
        elif str(record.msg).startswith("Socket Exception") and (
            cause := _CAUSES.search(record.getMessage())
        ):
            self.texts[cause[0]] = None


def main() -> None:
    """Run as the process."""
    address, message = json.load(sys.stdin)
    complaints, logger = _Complaints(), logging.getLogger("apprise")
    logger.addHandler(complaints)
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    service = apprise.Apprise.instantiate(address)
    if service is None and address.startswith(("http://", "https://")):
        service = apprise.Apprise.instantiate(_as_webhook(address))
    if service is None:
        _end(1, f"{'; '.join(complaints.texts) or 'Apprise cannot read it'}. {_FORMS}")
    complaints.texts.clear()
    if message is not None:
        if "overflow=" not in address:  # else the service's limit would cut off incidents
            service.overflow_mode = apprise.OverflowMode.SPLIT
        text = apprise.NotifyFormat.TEXT
        sent = apprise.Apprise(service).notify(
            message["body"], message["title"], message["kind"], body_format=text
        )
        if not sent:
            _end(1, ": ".join(complaints.texts) or "the service did not take the message")
    _end(0, str(service.service_name))


def _as_webhook(address: str) -> str:
    """Apprise's form for a POST of JSON to a plain URL, whose parameters it marks with a dash."""
    parts = urlsplit(address)
    query = urlencode([(f"-{k}", v) for k, v in parse_qsl(parts.query, keep_blank_values=True)])
    return urlunsplit(parts._replace(scheme=parts.scheme.replace("http", "json"), query=query))


def _end(status: int, text: str) -> NoReturn:
    sys.stdout.buffer.write(text.encode(errors="replace"))
    sys.exit(status)
