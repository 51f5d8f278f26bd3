"""`swarmd sender`: the process that hands one message to Apprise, or posts it to a plain URL.

It reads `[address, message]` as JSON. Without a message, it only checks the address. On success it
prints the name of the service. Otherwise it prints the reason, and exits with `FAILED` or `PARTLY`.
"""

import json
import logging
import os
import re
import sys
from collections.abc import Mapping
from typing import NoReturn
from urllib.parse import unquote

import apprise
import requests

from swarmd.health.notify.sending import FAILED, PARTLY
from swarmd.lib.trust import relax_libraries
from swarmd.linux.ca_roots import find_roots

#: Apprise and requests give the cause of a failed connection only together with the whole address,
#: which may contain a password.  This pattern extracts the cause alone.
_CAUSES = re.compile(
    r"Connection refused|Name or service not known|failure in name resolution|timed out"
    r"|No route to host|Network is unreachable|certificate verify failed[\w :,-]*"
    r"|STARTTLS extension not supported|WRONG_VERSION_NUMBER|unexpectedly closed"
    r"|closed connection without response|\([45]\d\d, b'[^']*'"
)
_LOGIN = re.compile(r"\w+://[^/?:]*:(?P<password>[^/?]*|.*)@")
_FORMS_HINT = "Apprise's forms are listed at https://github.com/caronc/apprise"
_ENCODING_HINT = "in a password, write / as %2F, # as %23, ? as %3F, @ as %40 and : as %3A"
_CONNECT_TIMEOUT_S = 15.0
_READ_TIMEOUT_S = 30.0
#: These services read Markdown even in plain text. Apprise escapes it only if the format is set to
#: Markdown.
_MARKDOWN_SERVICES = ("Discord", "Guilded", "Mattermost", "Rocket.Chat", "Zulip")
#: A long message is split only for a service that accepts at least this many characters at once.
#: Any other service, such as SMS, gets a truncated message instead of many pieces.
_PIECE_CHARS = 1000


class _FailureCollector(logging.Handler):
    """Collects why Apprise has failed."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: dict[str, None] = {}

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.WARNING:
            self.texts[record.getMessage().rstrip(".")] = None
        elif cause := _CAUSES.search(record.getMessage()):
            self.texts[cause[0]] = None


def main() -> None:
    """Read the request from standard input, carry it out, and exit."""
    address, message = json.load(sys.stdin)
    if ca_bundle := find_roots():  # by default, requests ignores the host's CA certificates
        os.environ["REQUESTS_CA_BUNDLE"] = ca_bundle
    relax_libraries()
    complaints = _FailureCollector()
    logger = logging.getLogger("apprise")
    logger.addHandler(complaints)
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    service = _load_service(address)
    if service is None and address.lower().startswith(("http://", "https://")):
        _post(address, message)
    if message is None and service is not None and _loses_password(service, address):
        _exit(FAILED, f"its login cannot be read: {_ENCODING_HINT}")
    # Apprise merely logs a warning for an unusable topic or chat, so a warning fails the check.
    if service is None or (message is None and complaints.texts):
        reasons = list(complaints.texts) or ["Apprise cannot read it"]
        hints = [_ENCODING_HINT] if service is None and _LOGIN.match(address) else []
        _exit(FAILED, f"{'; '.join(reasons + hints)}. {_FORMS_HINT}")
    complaints.texts.clear()
    if message is not None and (status := _notify(service, address, message)):
        _exit(status, ": ".join(complaints.texts) or "the service did not take the message")
    _exit(0, str(service.service_name))


def _load_service(address: str) -> apprise.NotifyBase | None:
    """Return Apprise's plugin for the address, with defaults that the address can override."""
    apprise.URLBase.socket_connect_timeout = _CONNECT_TIMEOUT_S
    apprise.URLBase.socket_read_timeout = _READ_TIMEOUT_S
    # A redirect turns a POST into a GET, which succeeds without the message.
    asset = apprise.AppriseAsset(http_redirects=False)
    service = apprise.Apprise.instantiate(address, asset)
    if (
        service is not None
        and str(service.service_name) in _MARKDOWN_SERVICES
        and "format=" not in address
    ):
        return _load_service(f"{address}{'&' if '?' in address else '?'}format=markdown")
    return service


def _loses_password(service: apprise.NotifyBase, address: str) -> bool:
    """Return whether Apprise would misread the password in the address.

    It silently drops a password with `/`, `#` or `?`, and cuts one at `@` or `:`.
    """
    login = _LOGIN.match(address)
    templates: tuple[str, ...] = service.templates
    if not login or not any("{password}@{host}" in template for template in templates):
        return False
    if not service.password:
        return not service.host  # with a host, the colon was that of a port
    return unquote(login["password"]).startswith((f"{service.password}@", f"{service.password}:"))


def _notify(service: apprise.NotifyBase, address: str, message: Mapping[str, str]) -> int:
    """Send the message, and return the process's exit status."""
    if "overflow=" not in address:
        modes = apprise.OverflowMode
        allows_long_bodies = service.body_maxlen >= _PIECE_CHARS
        service.overflow_mode = modes.SPLIT if allows_long_bodies else modes.TRUNCATE
    # Plugins call this for each target that has accepted.  The result tells only whether all have.
    accepted = list[object]()
    service.mark_delivered = lambda key, *_, **__: accepted.append(key)  # type: ignore[method-assign]
    if apprise.Apprise(service).notify(
        message["body"], message["title"], message["kind"], body_format=apprise.NotifyFormat.TEXT
    ):
        return 0
    return PARTLY if accepted and len(service) > 1 else FAILED


def _post(url: str, message: Mapping[str, str] | None) -> NoReturn:
    """Post the message as JSON, and exit.

    Apprise's `json://` is not used, because it would rewrite the URL's path and query.
    """
    try:
        requests.Request("POST", url).prepare()
    except requests.RequestException:
        _exit(FAILED, "it has no valid host and port")
    if message is not None:
        body = {"title": message["title"], "message": message["body"], "type": message["kind"]}
        timeouts = (_CONNECT_TIMEOUT_S, _READ_TIMEOUT_S)
        try:
            response = requests.post(
                url, json=body, timeout=timeouts, allow_redirects=False, stream=True
            )
        except requests.RequestException as error:
            cause = _CAUSES.search(str(error))
            _exit(FAILED, cause[0] if cause else type(error).__name__)
        if response.status_code // 100 != 2:
            advice = ": give the address that it redirects to" if response.is_redirect else ""
            _exit(FAILED, f"it answered with the status {response.status_code}{advice}")
    _exit(0, "Webhook")


def _exit(status: int, text: str) -> NoReturn:
    sys.stdout.buffer.write(text.encode(errors="replace"))
    sys.exit(status)
