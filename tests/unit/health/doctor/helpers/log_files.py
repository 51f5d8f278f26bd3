"""The helpers of `test_log_files` that other tests use too."""

from pathlib import Path

from swarmd.health.doctor.log_files import Entry, LogWriter


def write(folder: Path, *events: str, at: int = 1) -> None:
    """One run of a daemon."""
    writer = LogWriter(str(folder))
    for event in events:
        writer.add(Entry(time_nano=at, level="info", event=event))
    writer.close()
