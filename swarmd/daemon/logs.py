"""The daemon's log: one line per event, with variable data as key-value pairs."""

import contextlib
import logging
import sys
import syslog
from collections.abc import Iterator
from typing import TextIO

import msgspec

import swarmd
from swarmd.errors import SwarmError
from swarmd.health.doctor.log_files import Entry, LogWriter
from swarmd.lib.printable import one_line
from swarmd.lib.tasks import leaves
from swarmd.linux.background import is_journal

#: The attributes that every record has.  Any others were passed as `extra`.
_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {
    "message",
    "asctime",
    "taskName",
}
#: The limit on each text in the copy on disk.
_TEXT_CHARS = 2_000
#: The limit on a traceback in that copy.
_TRACEBACK_CHARS = 20_000
_PRIORITIES = (
    (logging.ERROR, syslog.LOG_ERR),
    (logging.WARNING, syslog.LOG_WARNING),
    (logging.INFO, syslog.LOG_INFO),
)


def _read_extras(record: logging.LogRecord) -> dict[str, str]:
    extras = {key: value for key, value in vars(record).items() if key not in _STANDARD_ATTRIBUTES}
    return {
        key: str(round(value, 3) if isinstance(value, float) else value)
        for key, value in extras.items()
    }


class TextFormatter(logging.Formatter):
    """Formats a record as `2026-01-02T03:04:05.678Z INFO task placed task=… node=…`."""

    default_time_format = "%Y-%m-%dT%H:%M:%S"

    def format(self, record: logging.LogRecord) -> str:
        """Return one line, followed by the traceback if there is one."""
        keys = "".join(f" {key}={value}" for key, value in _read_extras(record).items())
        at = self.formatTime(record)
        line = f"{at} {record.levelname} {one_line(record.getMessage() + keys)}"
        if record.exc_info:
            traceback = self.formatException(record.exc_info)
            line = "\n".join((line, *map(one_line, traceback.split("\n"))))
        return line


class JsonFormatter(logging.Formatter):
    """Formats each record as one line of JSON."""

    def format(self, record: logging.LogRecord) -> str:
        """Return a JSON object with the time, level, event, logger and extra fields."""
        line = {
            "time": self.formatTime(record),
            "level": record.levelname.lower(),
            "event": record.getMessage(),
            "logger": record.name,
            **_read_extras(record),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return msgspec.json.encode(line).decode()


class _JournalHandler(logging.StreamHandler[TextIO]):
    """Prefixes each line with its priority, which the journal strips (sd-daemon(3))."""

    def format(self, record: logging.LogRecord) -> str:
        priority = next(
            (priority_code for level, priority_code in _PRIORITIES if record.levelno >= level),
            syslog.LOG_DEBUG,
        )
        return "\n".join(f"<{priority}>{line}" for line in super().format(record).split("\n"))


def set_up(level: str, layout: str) -> None:
    """Log to standard error, where the service manager collects it."""
    handler_class = _JournalHandler if is_journal(2) else logging.StreamHandler
    handler = handler_class(sys.stderr)
    handler.setFormatter(JsonFormatter() if layout == "json" else TextFormatter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for noisy in ("acme", "asyncio", "aiohttp", "pysyncobj"):
        logging.getLogger(noisy).setLevel(logging.WARNING)


class _DiskHandler(logging.Handler):
    """Writes each record to the log files in the state directory."""

    def __init__(self, writer: LogWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._writer.add(_build_entry(record))
        except Exception:  # As in every handler, a bad record must not fail the code that logs it.
            self.handleError(record)

    def note(self, level: int, event: str, error: Exception | None = None, **fields: str) -> None:
        """Write an event only to the files, because the service manager logs it in its own way."""
        exc_info = (type(error), error, error.__traceback__) if error else None
        record = logging.LogRecord(__name__, level, "", 0, event, None, exc_info)
        vars(record).update(fields)
        self.handle(record)


def _build_entry(record: logging.LogRecord) -> Entry:
    traceback = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
    return Entry(
        time_nano=int(record.created * 1e9),
        level=record.levelname.lower(),
        event=_truncate(record.getMessage(), _TEXT_CHARS),
        is_fixed=record.name.partition(".")[0] == swarmd.__name__ and not record.args,
        fields={key: _truncate(text, _TEXT_CHARS) for key, text in _read_extras(record).items()},
        traceback=_truncate(traceback, _TRACEBACK_CHARS),
    )


def _truncate(text: str, max_chars: int) -> str:
    """Cut out the middle of a text that is too long, and escape surrogates, which JSON lacks."""
    if len(text) > max_chars:
        text = f"{text[: max_chars // 2]} … {text[-max_chars // 2 :]}"
    return text.encode(errors="backslashreplace").decode()


@contextlib.contextmanager
def keeping(state_dir: str) -> Iterator[None]:
    """Copy the log into the state directory, with the error that ends the block, if one does."""
    writer = LogWriter(state_dir)
    disk_handler = _DiskHandler(writer)
    disk_handler.note(logging.INFO, "swarmd starts", version=swarmd.__version__)
    logging.getLogger().addHandler(disk_handler)
    try:
        yield
    except Exception as error:
        if all(isinstance(leaf, SwarmError | OSError) for leaf in leaves(error)):
            reason = "; ".join(map(str, leaves(error)))
            disk_handler.note(logging.ERROR, "swarmd ends", reason=reason)
        else:
            disk_handler.note(logging.ERROR, "swarmd ends with an internal error", error)
        raise
    finally:
        logging.getLogger().removeHandler(disk_handler)
        writer.close()
