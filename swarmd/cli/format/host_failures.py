"""Formats the table of `swarmd whatif --any-down`: what each host's failure would cost.  Pure.

Each host has a list of *effects*, one for each affected service.  An effect's *outcome* says what
becomes of the service's tasks; see `_DURATIONS`.  A slot is one replica, such as `db.1`.
"""

import re
from collections.abc import Iterator, Sequence

from swarmd.cli.format.tables import Json, human_duration, natural_key, table
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import one_line

_HEADER = ("HOST", "WHAT STOPS", "FOR HOW LONG", "LOST WITH THE HOST")
#: The names of services with the same outcome wrap at this width.
_NAMES_WIDTH = 36
_NANOS_PER_SECOND = 10**9
#: The text of the column FOR HOW LONG for each outcome, with the worst outcome first.
_DURATIONS = {
    "no-quorum": "until the quorum is back",
    "waits": "until the host is back, or you act",
    "pending": "until a node can run it",
    "ends": "for good, by its restart policy",
    "starts-empty": "{delay}, then it starts empty",
    "fails-over": "{delay}, and the restore of its backup",
    "moves": "{delay}, then it runs elsewhere",
    "per-node": "until the host is back (global)",
    "idle": "it is not running",
}


def format_failures(hosts: Sequence[Json]) -> str:
    """Format a row for each host with a line for each outcome, followed by notes and advice."""
    hosts = sorted(hosts, key=lambda host: natural_key(host["Hostname"]))
    rows: list[Sequence[str]] = [_HEADER]
    for host in hosts:
        for number, cells in enumerate(_list_lines(host)):
            host_cell = host["Hostname"] if number == 0 else ""
            rows.append([one_line(cell) for cell in (host_cell, *cells)])
    notes = [one_line(note) for note in dict.fromkeys(_list_notes(hosts))]
    return "\n".join([table(rows), *notes, ""]) if notes else table(rows)


def _list_lines(host: Json) -> Iterator[Sequence[str]]:
    if host["IsDown"]:
        yield ("it is down already",)
    elif host["LosesQuorum"]:
        yield "the quorum", "until the host is back", "nothing"
    elif not host["Effects"]:
        yield "nothing", "-", "nothing"
    ranks = {outcome: rank for rank, outcome in enumerate(_DURATIONS)}
    # Services with the same duration and loss share lines.
    groups: dict[tuple[str, str], list[str]] = {}
    for effect in sorted(host["Effects"], key=lambda effect: ranks.get(effect["Outcome"], 0)):
        lines = groups.setdefault((_describe_duration(effect), _describe_loss(effect)), [])
        name = _name_service(effect)
        if lines and len(lines[-1]) + len(name) < _NAMES_WIDTH:
            lines[-1] += f", {name}"
        else:
            lines.append(name)
    for (duration, loss), lines in groups.items():
        yield from ((names, duration, loss) for names in lines)


def _name_service(effect: Json) -> str:
    service = str(effect["Service"])
    slot = str(effect["Slot"])
    if slot and slot.rpartition(".")[0] != service:
        return f"{service} (with {slot})"
    if slot and effect["Tasks"] <= 1:
        return slot
    affects_all_tasks = effect["Tasks"] == effect["Running"]
    return service if affects_all_tasks else f"{service} ({effect['Tasks']} of {effect['Running']})"


def _describe_duration(effect: Json) -> str:
    if effect.get("Risk") and effect["Outcome"] == "fails-over":
        return "it may not come back: see below"
    seconds = effect["DelaySeconds"]
    if seconds:
        go_text = duration_text(seconds * _NANOS_PER_SECOND)
        delay = re.sub(r"(?<=[hm])0[ms]", "", go_text)  # "1h0m0s" becomes "1h"
    else:
        delay = "seconds"
    # A newer leader may know further outcomes.
    text = _DURATIONS.get(effect["Outcome"])
    if text is None:
        return f"{effect['Outcome']} after {delay}" if seconds else str(effect["Outcome"])
    if effect.get("IsMirrored") and effect["Outcome"] == "fails-over":
        return f"{delay}, then it runs on its mirror"
    return text.format(delay=delay)


def _describe_loss(effect: Json) -> str:
    if effect["Paths"]:
        return f"its data in {', '.join(effect['Paths'])}"
    if effect["Loss"] == "since-backup":
        copy = "its mirror's copy" if effect.get("IsMirrored") else "its backup"
        return f"writes since {copy}, {human_duration(effect['BackupAgeSeconds']).lower()} ago"
    return {"none": "nothing", "all": "all its data: it has no backup"}.get(
        effect["Loss"], str(effect["Loss"])
    )


def _list_notes(hosts: Sequence[Json]) -> Iterator[str]:
    if any(host["LosesQuorum"] for host in hosts):
        yield (
            "Without a quorum no task moves or restarts, and slots with --move-after or a fail-over "
            "stop on all hosts. Keep three managers up to survive the loss of one."
        )
    effects = [(host, effect) for host in hosts for effect in host["Effects"]]
    for host, effect in effects:
        if effect["Reason"]:
            yield f"Without {host['Hostname']}, {effect['Service']} is pending: {effect['Reason']}"
        if risk := effect.get("Risk"):
            yield f"Without {host['Hostname']}, {effect['Slot']} may not come back: {risk}"
    if any(
        effect["Outcome"] == "waits" and effect["Loss"] == "since-backup" for _, effect in effects
    ):
        yield "To see how a waiting slot is restored: swarmd whatif --down HOST"
    if any(effect["Slot"] and effect["Loss"] == "all" for _, effect in effects):
        yield "To back up a sticky service: swarmd service update --backup @daily SERVICE"
    if any(effect["Paths"] and effect["Outcome"] == "moves" for _, effect in effects):
        yield "To keep a task with its data: swarmd service update --sticky SERVICE"
    yield from (f"Warning: {warning}" for host in hosts for warning in host["Warnings"])
