"""Chooses a backup by its time, and waits for operations on volumes, such as moves and restores."""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, date, datetime, timedelta

from swarmd.client.http import Client, Json
from swarmd.client.polling import poll
from swarmd.errors import (
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
)
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import moment_ns

OPERATIONS = "/swarmd/operations"
_POLL_INTERVAL_S = 0.2
_BACKUP_ID = "[0-9a-f]{8,64}"
_FINAL_PHASES = ("done", "failed")
_DAYS_AGO = {"today": 0, "yesterday": 1}
_CONTINUES_ADVICE = "The operation goes on without this command: see `swarmd volume ps`"


def local_time(text: str) -> str:
    """A time of the API in this host's zone: `2026-12-27 03:00:00`."""
    return f"{datetime.fromisoformat(text).astimezone():%Y-%m-%d %H:%M:%S}"


def chosen_backup(backups: Sequence[Json], at: str, what: str) -> Json:
    """Return the backup with the id `at`, or the last one up to that time.  Raises SwarmError.

    `backups` are oldest first.  A day means its end.  Another swarm's backup needs its id.
    """
    if not backups:
        raise PreconditionError(f"{what} has no backup: check the name, and where the backups are")
    if re.fullmatch(_BACKUP_ID, at):
        if matching := [backup for backup in backups if backup["ID"].startswith(at)]:
            return matching[-1]
        if not re.fullmatch("[0-9]{10}", at):  # Ten digits may be a Unix time instead.
            raise NotFoundError("backup", at, hint=f"{what} has none with that id")
    earlier = _list_until(backups, at)
    if not earlier:
        oldest = local_time(backups[0]["Time"])
        raise InvalidArgumentError(
            f"the oldest backup of {what} is from {oldest}: name a later time"
        )
    own_backups = [backup for backup in earlier if not backup.get("IsForeign")]
    if not own_backups:
        raise PreconditionError(
            f"only another swarm has made a backup of {what}{' until then' if at else ''}"
        ).with_steps(_advise_foreign(earlier[-1]))
    return own_backups[-1]


def describe_foreign_backups(backups: Sequence[Json], chosen: Json, at: str) -> str:
    """Say that another swarm has written the chosen backup, or a later one; otherwise return ""."""
    if chosen.get("IsForeign") or chosen.get("Writer") == "other":
        return f"the backup {chosen['ID'][:8]} of {chosen['Slot']} was written by another swarm"
    if at and chosen["ID"].startswith(at):
        return ""
    last = _list_until(backups, at)[-1]
    if not last.get("IsForeign"):
        return ""
    cause = (
        f"another swarm has written a later backup of {chosen['Slot']} to this location, which is "
        "left out"
    )
    return str(Advice(cause, [_advise_foreign(last)]))


def _advise_foreign(backup: Json) -> NextStep:
    return NextStep(
        f"restore it, only if you want that swarm's data of {local_time(backup['Time'])}",
        ("swarmd", "volume", "restore", "--at", backup["ID"][:8], backup["Slot"]),
        "it lacks this swarm's writes",
        loses_data=True,
    )


def _list_until(backups: Sequence[Json], at: str) -> Sequence[Json]:
    if not at:
        return backups
    limit = _parse_time(at.strip().lower())
    # Times are shown, and typed, in whole seconds.
    return [
        backup
        for backup in backups
        if int(datetime.fromisoformat(backup["Time"]).timestamp()) <= limit
    ]


def is_backup_id(at: str) -> bool:
    """Whether a value of `--at` may be the id of a backup."""
    return bool(re.fullmatch(_BACKUP_ID, at))


def pin_time(at: str) -> str:
    """Turn a value of `--at` such as `2h` into one that means the same later.

    Raises SwarmError.
    """
    if re.fullmatch(_BACKUP_ID, at):
        return at
    unix_time = int(_parse_time(at.strip().lower()))
    return f"{datetime.fromtimestamp(unix_time, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _parse_time(text: str) -> float:
    now = time.time_ns()
    try:
        if text in _DAYS_AGO or re.fullmatch(r"\d{4}-\d\d-\d\d", text):
            today = datetime.fromtimestamp(now / 1e9).astimezone().date()
            day = (
                today - timedelta(_DAYS_AGO[text])
                if text in _DAYS_AGO
                else date.fromisoformat(text)
            )
            # A day means its last moment, in the local time zone.
            return datetime.combine(day, datetime.max.time()).timestamp()
        if days := re.fullmatch(r"(\d{1,5})d", text):
            text = f"{24 * int(days[1])}h"
        # An age such as "6h" needs lower case, and an RFC 3339 time its upper-case T and Z.
        is_age = text[-1:] in "smh"
        return moment_ns(text if is_age else text.upper(), now) / 1e9
    except ValueError, OverflowError:
        raise InvalidArgumentError(
            f"--at {text}: write a backup's id, yesterday, an age such as 6h or 3d, a date, or a "
            "time such as '2026-12-24 18:00'"
        ) from None


def followed(
    client: Client, begun: Sequence[Json], show: Callable[[Sequence[Json]], None]
) -> Iterator[Json]:
    """Yield each of these operations when it ends.  `show` gets the open ones at each poll."""
    waiting = {operation["ID"]: operation for operation in begun}
    answers = poll(
        lambda: client.get(OPERATIONS), interval_s=_POLL_INTERVAL_S, advice=_CONTINUES_ADVICE
    )
    while waiting:
        listed = {operation["ID"]: operation for operation in next(answers)["Operations"]}
        for operation_id, last_seen in list(waiting.items()):
            superseded = {
                **last_seen,
                "Phase": "failed",
                "Text": "a later one took its place: see `swarmd history`",
            }
            waiting[operation_id] = listed.get(operation_id, superseded)
        show(list(waiting.values()))
        yield from (
            waiting.pop(operation_id)
            for operation_id in list(waiting)
            if waiting[operation_id]["Phase"] in _FINAL_PHASES
        )
