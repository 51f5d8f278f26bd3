"""Suggests alternatives for an unknown command or flag.  Pure.

It tries names from other tools and tutorials first, then the smallest edit distance, then parts of
names: `--memory` suggests `--limit-memory`.
"""

from collections.abc import Collection, Mapping, Sequence

#: More suggestions than this help nobody.
_MAX_SUGGESTIONS = 3

#: Maps the commands of other tools to ours.  Only those that the current group has are suggested.
_COMMANDS: Mapping[str, Sequence[str]] = {
    "add": ("create",),
    "delete": ("rm",),
    "describe": ("inspect",),
    "destroy": ("rm",),
    "edit": ("update",),
    "get": ("inspect", "ls"),
    "info": ("inspect",),
    "new": ("create",),
    "restart": ("update --force",),
    "run": ("create",),
    "show": ("inspect",),
    "start": ("create",),
    "status": ("ps", "ls"),
    "stop": ("scale",),
    "tasks": ("ps",),
    "undo": ("rollback",),
}
#: The docker CLI's commands about a single engine. swarmd passes their API calls on, and has no
#: commands for them.
_ENGINE_COMMANDS = (
    "attach build commit container diff events export history image images import info kill "
    "load login logout pause plugin port pull push rename save search "
    "system tag unpause wait"
)
#: Maps the flags of other tools, mostly of `docker run`, to ours.  All are without leading dashes.
_FLAGS: Mapping[str, Sequence[str]] = {
    "cpus": ("limit-cpu",),
    "e": ("env", "env-add"),
    "expose": ("publish", "publish-add"),
    "f": ("force", "compose-file", "filter", "format"),
    "file": ("compose-file",),
    "l": ("label", "label-add"),
    "m": ("limit-memory",),
    "memory": ("limit-memory",),
    "net": ("network", "network-add"),
    "p": ("publish", "publish-add"),
    "port": ("publish", "publish-add"),
    "ports": ("publish", "publish-add"),
    "restart": ("restart-condition",),
    "scale": ("replicas",),
    "v": ("mount", "mount-add"),
    "volume": ("mount", "mount-add"),
}
#: Maps the words within other tools' flags to ours.
_PARTS: Mapping[str, str] = {"delete": "rm", "remove": "rm"}


def commands_meant(typed: str, known: Mapping[str, str]) -> list[str]:
    """Suggest commands for a mistyped one.  `known` maps a group's commands to their descriptions."""
    meant = [text for text in _COMMANDS.get(typed, ()) if text.partition(" ")[0] in known]
    return (
        meant[:_MAX_SUGGESTIONS]
        or _find_nearest(typed, known)
        or _find_by_description(typed, known)
    )


def is_of_engines(typed: str) -> bool:
    """Whether `typed` is a command of the docker CLI about a single engine."""
    return typed in _ENGINE_COMMANDS.split()


def flags_meant(typed: str, known: Collection[str]) -> list[str]:
    """Suggest flags for a mistyped one among the long flags in `known`.  All are without dashes."""
    typed = "-".join(_PARTS.get(part, part) for part in typed.split("-"))
    meant = [name for name in _FLAGS.get(typed, ()) if name in known]
    return meant[:1] or _find_nearest(typed, known) or _find_by_parts(typed, known)


def question(meant: Sequence[str]) -> str:
    """Return the "Did you mean" paragraph that follows Docker's error, or "" without suggestions."""
    quoted = " or ".join(f"'{word}'" for word in meant)
    return f"\n\nDid you mean {quoted}?" if meant else ""


def distance(one: str, other: str) -> int:
    """Return the edit distance: insertions, deletions, substitutions and swaps of adjacent letters."""
    second_last_row: list[int] = []
    last_row = list(range(len(other) + 1))
    for row, letter in enumerate(one, 1):
        current_row = [row]
        for column, other_letter in enumerate(other, 1):
            cost = min(
                last_row[column] + 1,
                current_row[-1] + 1,
                last_row[column - 1] + (letter != other_letter),
            )
            is_swap = (
                row > 1
                and column > 1
                and one[row - 2] == other_letter
                and letter == other[column - 2]
            )
            if is_swap:
                cost = min(cost, second_last_row[column - 2] + 1)
            current_row.append(cost)
        second_last_row = last_row
        last_row = current_row
    return last_row[-1]


def _find_nearest(typed: str, known: Collection[str]) -> list[str]:
    """Return the closest names.  A short word may have one typo, and one more per four letters."""
    max_edits = 1 + max(0, len(typed) - 2) // 4
    distances = {name: distance(typed, name) for name in known}
    fewest_edits = min(distances.values(), default=max_edits + 1)
    if fewest_edits > max_edits or fewest_edits >= len(typed):
        return []
    nearest_names = sorted(name for name, edits in distances.items() if edits == fewest_edits)
    return nearest_names[:_MAX_SUGGESTIONS]


def _find_by_parts(typed: str, known: Collection[str]) -> list[str]:
    """Return the names with more or fewer parts: `limit-memory` for `memory`, `env` for `env-add`."""
    parts = set(typed.split("-"))
    related = [
        name for name in known if parts < set(name.split("-")) or parts > set(name.split("-"))
    ]
    return sorted(related, key=lambda name: (len(name), name))[:_MAX_SUGGESTIONS]


def _find_by_description(typed: str, known: Mapping[str, str]) -> list[str]:
    """Return the commands whose description has all the words, as for `list-tasks`."""
    parts = {part for part in typed.split("-") if len(part) > 2}
    if not parts:
        return []
    matching = [name for name in known if parts <= set(known[name].lower().split())]
    return matching[:_MAX_SUGGESTIONS]
