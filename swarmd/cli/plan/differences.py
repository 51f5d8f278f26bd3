"""What `stack plan` and `--dry-run` print: objects, their fields, their tasks.  Pure."""

import difflib
import itertools
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TypeAlias

from swarmd.cli.format.tables import Json
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.names import BUILT, NOT_BUILT, built_parts, short_image

#: A line and its colour, or none.
Line: TypeAlias = tuple[str, str]

_SIGNS = {"create": ("+", "green"), "update": ("~", "yellow"), "remove": ("-", "red")}
_DONE = {"create": "to create", "update": "to change", "remove": "to remove"}
_DIGEST = re.compile(r"((?:@|^)sha256:[0-9a-f]{12})[0-9a-f]{52}")
_NOT_BUILT = re.compile(rf"^({re.escape(BUILT)}[^:]+):\w+-{NOT_BUILT}$")
#: Warning for a service that has no running task during the change.
_GAP = "  ! For a moment none of its tasks runs."
GAP = f"{_GAP} With the update order start-first, new tasks run before old ones stop."
_STAY = "    To keep a task with its data, make the service sticky: --sticky, or the label swarmd.sticky=yes"
_COPY = "    To move a task with its data, first run: swarmd volume move REPLICA NODE"
_PIN = "    To keep a task with its data, name its node in deploy.placement.constraints"
#: So many tasks of a service are told one by one.
_TASKS = 12
#: The remaining capacity of so many nodes is shown for a service.
_NODES = 3


def told(differences: Sequence[Json], *, is_exact: bool = True) -> Iterator[Line]:
    """The planned differences as human-readable lines."""
    if not any(difference["Action"] for difference in differences):
        yield "Nothing would change.", ""
        return
    yield from objects(differences)
    for quota in dict.fromkeys(
        difference["Quota"] for difference in differences if difference.get("Quota")
    ):
        yield one_line(f"Quota: afterwards, {quota}."), ""
    yield _sum(differences), ""
    if not is_exact:
        yield "So many tasks move that some may run on a different node than shown.", ""


def objects(differences: Sequence[Json]) -> Iterator[Line]:
    """The lines of each object, and an empty one at the end."""
    for difference in differences:
        lines = [*_object(difference)]
        yield from lines
        if len(lines) > 1 or difference is differences[-1]:
            yield "", ""


def _object(difference: Json) -> Iterator[Line]:
    sign, colour = _SIGNS.get(difference["Action"], (" ", ""))
    summary = difference.get("Summary") if difference["Action"] else "tasks move"
    also = f": {summary}" if summary else ""
    yield one_line(f"{sign} {difference['Kind']} {difference['Name']}{also}"), colour
    for change in difference["Fields"]:
        yield from _field(change)
    listed = () if summary and difference["Action"] == "create" else difference["Tasks"]
    tasks = [text for task in listed if (text := _task(task))]
    for text in tasks[:_TASKS]:
        yield f"    {text}", ""
    if len(tasks) > _TASKS:
        yield f"    and {len(tasks) - _TASKS} tasks more (--json names them all)", ""
    yield from _capacity(difference.get("Capacity", ()))
    if difference["Waiting"]:
        yield (
            one_line(f"  ! No node for {_tasks(difference['Waiting'])}: {difference['Reason']}"),
            "red",
        )
    if difference["Remedy"]:
        yield one_line(f"    Try: {difference['Remedy']}"), ""
    if (share := difference.get("CanaryShare")) is not None:
        yield f"    As a canary with {share}% of connections: old tasks run until a promotion.", ""
    elif difference["Outdated"]:
        why = "The update waits for them: " if difference["Waiting"] else ""
        yield f"  ! {why}{_tasks(difference['Outdated'])} would stay as before.", "red"
    if difference["HasGap"]:
        yield _GAP if difference.get("HasData") or difference.get("IsSticky") else GAP, "yellow"
    if difference["LeftVolumes"]:
        names = ", ".join(difference["LeftVolumes"])
        yield (
            one_line(f"  ! Each node has its own volume: {names} does not move with the task."),
            "yellow",
        )
        yield _advise_on_volumes(difference), ""


def _advise_on_volumes(service: Json) -> str:
    if service.get("IsSticky"):
        return _COPY
    return _PIN if service.get("IsOfProject") else _STAY


def _capacity(nodes: Sequence[Json]) -> Iterator[Line]:
    for node in nodes[:_NODES]:
        free = f"{node['NanoCPUs'] / 1e9:g} CPUs, {size_text(node['MemoryBytes'])}"
        yield one_line(f"    capacity left on {node['Hostname']}: {free}"), ""


def _tasks(count: int) -> str:
    return f"{count} task{'' if count == 1 else 's'}"


def _field(change: Json) -> Iterator[Line]:
    name = one_line(change["Field"])
    before, after = (_with_short_digests(change[key] or "") for key in ("Before", "After"))
    if change["Before"] is None:
        yield f"  + {name}: {_short(after)}".rstrip(), "green"
    elif change["After"] is None:
        yield f"  - {name}: {_short(before)}".rstrip(), "red"
    elif "\n" in before + after:
        yield f"  ~ {name}:", "yellow"
        yield from _lines(before, after)
    else:
        arrow = f"{before or '(empty)'} → {after or '(empty)'}"
        yield f"  ~ {name}: {one_line(arrow)}", "yellow"


def _with_short_digests(text: str) -> str:
    if built_parts(text) and not text.endswith(NOT_BUILT):
        return short_image(text)
    return _NOT_BUILT.sub(r"\1 (not built yet)", _DIGEST.sub(r"\1…", text))


def _short(text: str) -> str:
    """The first line, and how many follow."""
    first, *rest = text.splitlines() or [""]
    more = f" … ({len(rest)} lines more)" if rest else ""
    return one_line(first) + more


def _lines(before: str, after: str) -> Iterator[Line]:
    """Of a text of several lines those that differ, each between its neighbours."""
    compared = difflib.unified_diff(before.splitlines(), after.splitlines(), n=1, lineterm="")
    for line in itertools.islice(compared, 2, None):  # without the names of files
        if not line.startswith("@@"):
            yield f"      {one_line(line)}", {"+": "green", "-": "red"}.get(line[:1], "")


def _task(task: Json) -> str:
    name = task["Task"]
    before = task["Before"]
    after = task["After"]
    if before == after:
        return one_line(f"{name} is replaced on {after}") if after else ""
    if before and after:
        return one_line(f"{name} stops on {before}, starts on {after}")
    return one_line(f"{name} stops on {before}" if before else f"{name} starts on {after}")


def _sum(differences: Sequence[Json]) -> str:
    actions = Counter(difference["Action"] for difference in differences)
    objects = [f"{actions[action]} {word}" for action, word in _DONE.items() if actions[action]]
    tasks = [task for difference in differences for task in difference["Tasks"]]
    counts = {
        "stop": sum(bool(task["Before"]) for task in tasks),
        "start": sum(bool(task["After"]) for task in tasks),
        "without a node": sum(difference["Waiting"] for difference in differences),
    }
    moves = [f"{count} {word}" for word, count in counts.items() if count]
    told = f" Tasks: {', '.join(moves)}." if moves else ""
    return f"{', '.join(objects)}.{told} Nothing was done yet."
