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

#: Attributes of every record; all others were given as `extra`.
_PLAIN = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
#: The copy on disk has so much of each text, and of a traceback.
_TEXT_CHARS = 2_000
_TRACEBACK_CHARS = 20_000
_PRIORITIES = (
    (logging.ERROR, syslog.LOG_ERR),
    (logging.WARNING, syslog.LOG_WARNING),
    (logging.INFO, syslog.LOG_INFO),
)


def _extras(record: logging.LogRecord) -> dict[str, str]:
    extras = {k: v for k, v in vars(record).items() if k not in _PLAIN}
    return {k: str(round(v, 3) if isinstance(v, float) else v) for k, v in extras.items()}


class TextFormatter(logging.Formatter):
    """`2026-01-02T03:04:05.678Z INFO task placed task=… node=…`."""

    default_time_format = "%Y-%m-%dT%H:%M:%S"

    def format(self, record: logging.LogRecord) -> str:
        """One line, and a traceback if there is one."""
        keys = "".join(f" {key}={value}" for key, value in _extras(record).items())
        at = self.formatTime(record)
        line = f"{at} {record.levelname} {one_line(record.getMessage() + keys)}"
        if record.exc_info:
            traceback = self.formatException(record.exc_info)
            line = "\n".join((line, *map(one_line, traceback.split("\n"))))
        return line


class JsonFormatter(logging.Formatter):
    """One JSON object per line."""

    def format(self, record: logging.LogRecord) -> str:
        """A JSON object with the time, level, event, logger and extra fields."""
        line = {
            "time": self.formatTime(record),
            "level": record.levelname.lower(),
            "event": record.getMessage(),
            "logger": record.name,
            **_extras(record),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return msgspec.json.encode(line).decode()


class _JournalHandler(logging.StreamHandler[TextIO]):
    """Begins each line with its priority, which the journal takes off (sd-daemon(3))."""

    def format(self, record: logging.LogRecord) -> str:
        priority = next(
            (p for level, p in _PRIORITIES if record.levelno >= level), syslog.LOG_DEBUG
        )
        return "\n".join(f"<{priority}>{line}" for line in super().format(record).split("\n"))


def set_up(level: str, layout: str) -> None:
    """Log to standard error, where the service manager collects it."""
    handler = (_JournalHandler if is_journal(2) else logging.StreamHandler)(sys.stderr)
    handler.setFormatter(JsonFormatter() if layout == "json" else TextFormatter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for noisy in ("acme", "asyncio", "aiohttp", "pysyncobj"):
        logging.getLogger(noisy).setLevel(logging.WARNING)


class _Copy(logging.Handler):
    """Hands each record to the files."""

    def __init__(self, writer: LogWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._writer.add(_entry(record))
        except Exception:  # as in every handler, a bad record must not fail who logs it
            self.handleError(record)

    def note(self, level: int, event: str, error: Exception | None = None, **fields: str) -> None:
        """Write what the service manager's log tells in its own way."""
        raised = (type(error), error, error.__traceback__) if error else None
        record = logging.LogRecord(__name__, level, "", 0, event, None, raised)
        vars(record).update(fields)
        self.handle(record)


def _entry(record: logging.LogRecord) -> Entry:
    traceback = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
    return Entry(
        time_nano=int(record.created * 1e9),
        level=record.levelname.lower(),
        event=_cut(record.getMessage(), _TEXT_CHARS),
        is_fixed=record.name.partition(".")[0] == swarmd.__name__ and not record.args,
        fields={key: _cut(text, _TEXT_CHARS) for key, text in _extras(record).items()},
        traceback=_cut(traceback, _TRACEBACK_CHARS),
    )


def _cut(text: str, most: int) -> str:
    """Without its middle if it is too long, and without surrogates, which JSON lacks."""
    if len(text) > most:
        text = f"{text[: most // 2]} … {text[-most // 2 :]}"
    return text.encode(errors="backslashreplace").decode()


@contextlib.contextmanager
def keeping(state_dir: str) -> Iterator[None]:
    """Copy the log into the state directory, with the error that ends the block, if one does."""
    writer = LogWriter(state_dir)
    copy = _Copy(writer)
    copy.note(logging.INFO, "swarmd starts", version=swarmd.__version__)
    logging.getLogger().addHandler(copy)
    try:
        yield
    except Exception as error:
        if all(isinstance(leaf, SwarmError | OSError) for leaf in leaves(error)):
            copy.note(logging.ERROR, "swarmd ends", reason="; ".join(map(str, leaves(error))))
        else:
            copy.note(logging.ERROR, "swarmd ends with an internal error", error)
        raise
    finally:
        logging.getLogger().removeHandler(copy)
        writer.close()
