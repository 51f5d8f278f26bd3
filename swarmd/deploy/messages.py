"""Where a deployment's messages go."""

from collections.abc import Callable
from typing import NamedTuple


class Messages(NamedTuple):
    """The callbacks for progress and warnings.  Each gets one message, without a final line break."""

    progress: Callable[[str], None]
    warn: Callable[[str], None]


#: For dry runs, whose messages the real deployment would repeat.
SILENT = Messages(lambda _: None, lambda _: None)


def record_warnings(messages: Messages, record: Callable[[str], None]) -> Messages:
    """Return messages whose warnings also go to `record`."""

    def warn(text: str) -> None:
        record(text)
        messages.warn(text)

    return messages._replace(warn=warn)
