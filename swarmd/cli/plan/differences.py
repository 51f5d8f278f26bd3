"""Formats the plan that `stack plan` and `--dry-run` print.  Pure.

A *difference* is the forecast for one object: its action, its changed fields, and the tasks that
would stop or start.  A task's `Before` and `After` are the host names of its old and new node.
"""

import difflib
import itertools
import re
from collections import Counter
from collections.abc import Iterator, Sequence

from swarmd.cli.format.tables import Json
from swarmd.lib.advice import NextStep, format_step
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.lib.redact import HIDDEN
from swarmd.model.names import BUILT, NOT_BUILT, built_parts, short_image

#: A line's text, and its colour or an empty string.
type Line = tuple[str, str]

_SIGNS = {"create": ("+", "green"), "update": ("~", "yellow"), "remove": ("-", "red")}
_ACTION_WORDS = {"create": "to create", "update": "to change", "remove": "to remove"}
_DIGEST = re.compile(r"((?:@|^)sha256:[0-9a-f]{12})[0-9a-f]{52}")
_NOT_BUILT = re.compile(rf"^({re.escape(BUILT)}[^:]+):\w+-{NOT_BUILT}$")
#: Warning for a service that has no running task during the change.
_GAP_WITHOUT_ADVICE = "  ! For a moment none of its tasks runs."
GAP = (
    f"{_GAP_WITHOUT_ADVICE} With the update order start-first, new tasks run before old ones stop."
)
_STICKY_ADVICE = "    To keep a task with its data, make the service sticky: --sticky, or the label swarmd.sticky=yes"
_CONSTRAINT_ADVICE = (
    "    To keep a task with its data, name its node in deploy.placement.constraints"
)
HIDDEN_VALUES_HINT = "Values that may be passwords are hidden. To see them, add --show-values."
#: The most tasks of a service that are listed one by one.
_MAX_TASKS = 12
#: The most nodes whose remaining capacity is shown for a service.
_MAX_NODES = 3


def told(differences: Sequence[Json], *, is_exact: bool = True) -> Iterator[Line]:
    """Yield the planned differences as human-readable lines."""
    if not any(difference["Action"] for difference in differences):
        yield "Nothing would change.", ""
        return
    yield from objects(differences)
    quotas = [difference["Quota"] for difference in differences if difference.get("Quota")]
    for quota in dict.fromkeys(quotas):
        yield one_line(f"Quota: afterwards, {quota}."), ""
    if has_hidden_values(differences):
        yield HIDDEN_VALUES_HINT, ""
    yield _summarize(differences), ""
    if not is_exact:
        yield "So many tasks move that some may run on a different node than shown.", ""


def objects(differences: Sequence[Json]) -> Iterator[Line]:
    """Yield the lines of each object, and an empty one at the end."""
    for difference in differences:
        lines = [*_describe_object(difference)]
        yield from lines
        if len(lines) > 1 or difference is differences[-1]:
            yield "", ""


def _describe_object(difference: Json) -> Iterator[Line]:
    sign, colour = _SIGNS.get(difference["Action"], (" ", ""))
    summary = difference.get("Summary") if difference["Action"] else "tasks move"
    suffix = f": {summary}" if summary else ""
    yield one_line(f"{sign} {difference['Kind']} {difference['Name']}{suffix}"), colour
    for change in difference["Fields"]:
        yield from _describe_field(change)
    listed_tasks = () if summary and difference["Action"] == "create" else difference["Tasks"]
    tasks = [text for task in listed_tasks if (text := _describe_task(task))]
    for text in tasks[:_MAX_TASKS]:
        yield f"    {text}", ""
    if len(tasks) > _MAX_TASKS:
        yield f"    and {len(tasks) - _MAX_TASKS} tasks more (--json names them all)", ""
    yield from _describe_capacity(difference.get("Capacity", ()))
    if difference["Waiting"]:
        yield (
            one_line(
                f"  ! No node for {_count_tasks(difference['Waiting'])}: {difference['Reason']}"
            ),
            "red",
        )
    if difference["Remedy"]:
        yield one_line(f"    Try: {difference['Remedy']}"), ""
    if (share := difference.get("CanaryShare")) is not None:
        yield f"    As a canary with {share}% of connections: old tasks run until a promotion.", ""
    elif difference["Outdated"]:
        why = "The update waits for them: " if difference["Waiting"] else ""
        yield f"  ! {why}{_count_tasks(difference['Outdated'])} would stay as before.", "red"
    if difference["HasGap"]:
        has_data = difference.get("HasData") or difference.get("IsSticky")
        yield _GAP_WITHOUT_ADVICE if has_data else GAP, "yellow"
    if difference["LeftVolumes"]:
        names = ", ".join(difference["LeftVolumes"])
        yield (
            one_line(f"  ! Each node has its own volume: {names} does not move with the task."),
            "yellow",
        )
        yield from ((line, "") for line in _advise_on_volumes(difference))


def _advise_on_volumes(service: Json) -> Iterator[str]:
    if not service.get("IsSticky"):
        yield _CONSTRAINT_ADVICE if service.get("IsOfProject") else _STICKY_ADVICE
        return
    placed = (task for task in service["Tasks"] if task["Before"] and task["After"])
    moving = [task for task in placed if task["Before"] != task["After"]]
    for task in moving[:_MAX_TASKS]:
        args = ("swarmd", "volume", "move", task.get("FullName", task["Task"]), task["After"])
        step = NextStep(f"move {task['Task']} with its data first", args)
        yield from (f"    {line}" for line in format_step(step))


def _describe_capacity(nodes: Sequence[Json]) -> Iterator[Line]:
    for node in nodes[:_MAX_NODES]:
        free = f"{node['NanoCPUs'] / 1e9:g} CPUs, {size_text(node['MemoryBytes'])}"
        yield one_line(f"    capacity left on {node['Hostname']}: {free}"), ""


def _count_tasks(count: int) -> str:
    return f"{count} task{'' if count == 1 else 's'}"


def _describe_field(change: Json) -> Iterator[Line]:
    name = one_line(change["Field"])
    before = _with_short_digests(change["Before"] or "")
    after = _with_short_digests(change["After"] or "")
    if change["Before"] is None:
        yield f"  + {name}: {_abbreviate(after)}".rstrip(), "green"
    elif change["After"] is None:
        yield f"  - {name}: {_abbreviate(before)}".rstrip(), "red"
    elif "\n" in before + after:
        yield f"  ~ {name}:", "yellow"
        yield from _diff_lines(before, after)
    else:
        yield f"  ~ {name}: {one_line(describe_change(before, after))}", "yellow"


def describe_change(before: str, after: str) -> str:
    """Say how the value of a field changes."""
    if before == after == HIDDEN:
        return "changed"
    return f"{before or '(empty)'} → {after or '(empty)'}"


def has_hidden_values(changed: Sequence[Json]) -> bool:
    """Whether any of these differences or events has a field whose value is hidden."""
    fields = (field for entry in changed for field in entry["Fields"])
    return any(HIDDEN in (field[side] or "") for field in fields for side in ("Before", "After"))


def _with_short_digests(text: str) -> str:
    if built_parts(text) and not text.endswith(NOT_BUILT):
        return short_image(text)
    return _NOT_BUILT.sub(r"\1 (not built yet)", _DIGEST.sub(r"\1…", text))


def _abbreviate(text: str) -> str:
    """Return the first line, and say how many follow."""
    first, *rest = text.splitlines() or [""]
    more = f" … ({len(rest)} lines more)" if rest else ""
    return one_line(first) + more


def _diff_lines(before: str, after: str) -> Iterator[Line]:
    """Yield the lines that differ between two texts, with one line of context."""
    compared = difflib.unified_diff(before.splitlines(), after.splitlines(), n=1, lineterm="")
    for line in itertools.islice(compared, 2, None):  # without the names of files
        if not line.startswith("@@"):
            yield f"      {one_line(line)}", {"+": "green", "-": "red"}.get(line[:1], "")


def _describe_task(task: Json) -> str:
    name = task["Task"]
    before = task["Before"]
    after = task["After"]
    if before == after:
        return one_line(f"{name} is replaced on {after}") if after else ""
    if before and after:
        return one_line(f"{name} stops on {before}, starts on {after}")
    return one_line(f"{name} stops on {before}" if before else f"{name} starts on {after}")


def _summarize(differences: Sequence[Json]) -> str:
    actions = Counter(difference["Action"] for difference in differences)
    objects = [
        f"{actions[action]} {word}" for action, word in _ACTION_WORDS.items() if actions[action]
    ]
    tasks = [task for difference in differences for task in difference["Tasks"]]
    counts = {
        "stop": sum(bool(task["Before"]) for task in tasks),
        "start": sum(bool(task["After"]) for task in tasks),
        "without a node": sum(difference["Waiting"] for difference in differences),
    }
    moves = [f"{count} {word}" for word, count in counts.items() if count]
    task_summary = f" Tasks: {', '.join(moves)}." if moves else ""
    return f"{', '.join(objects)}.{task_summary} Nothing was done yet."
