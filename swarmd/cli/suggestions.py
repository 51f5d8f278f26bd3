"""Suggests alternatives for an unknown command or flag.  Pure.

It tries names from other tools and tutorials first, then the smallest edit distance, then parts of
names: `--memory` suggests `--limit-memory`.
"""

from collections.abc import Collection, Mapping, Sequence

#: More than these help nobody.
_MOST = 3

#: Of other tools → ours; of several, those that exist where they were typed.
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
#: Of the docker CLI, about one engine: swarmd passes them on, and has no commands for them.
_OF_ENGINES = (
    "attach build commit container diff events export history image images import info kill "
    "load login logout pause plugin port pull push rename save search "
    "system tag unpause wait"
)
#: As `_COMMANDS`, without dashes; most are of `docker run`.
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
#: Likewise, of the words that a flag is made of.
_PARTS: Mapping[str, str] = {"delete": "rm", "remove": "rm"}


def commands_meant(typed: str, known: Mapping[str, str]) -> list[str]:
    """Suggestions for a mistyped command; `known` maps a group's commands to their descriptions."""
    meant = [text for text in _COMMANDS.get(typed, ()) if text.partition(" ")[0] in known]
    return meant[:_MOST] or _nearest(typed, known) or _described(typed, known)


def is_of_engines(typed: str) -> bool:
    """Whether it is a command that the docker CLI has, and swarmd has not."""
    return typed in _OF_ENGINES.split()


def flags_meant(typed: str, known: Collection[str]) -> list[str]:
    """Suggestions for a mistyped flag among the long flags in `known`; all without dashes."""
    typed = "-".join(_PARTS.get(part, part) for part in typed.split("-"))
    meant = [name for name in _FLAGS.get(typed, ()) if name in known]
    return meant[:1] or _nearest(typed, known) or _made_of(typed, known)


def question(meant: Sequence[str]) -> str:
    """The "Did you mean" paragraph that follows Docker's error; empty without suggestions."""
    quoted = " or ".join(f"'{word}'" for word in meant)
    return f"\n\nDid you mean {quoted}?" if meant else ""


def distance(one: str, other: str) -> int:
    """The edit distance: insertions, deletions, substitutions and swaps of adjacent letters."""
    before: list[int] = []
    last = list(range(len(other) + 1))
    for row, letter in enumerate(one, 1):
        now = [row]
        for column, against in enumerate(other, 1):
            cost = min(last[column] + 1, now[-1] + 1, last[column - 1] + (letter != against))
            if before and column > 1 and one[row - 2] == against and letter == other[column - 2]:
                cost = min(cost, before[column - 2] + 1)
            now.append(cost)
        before = last
        last = now
    return last[-1]


def _nearest(typed: str, known: Collection[str]) -> list[str]:
    """One slip in a short word, and one more for each further four letters."""
    allowed = 1 + max(0, len(typed) - 2) // 4
    distances = {name: distance(typed, name) for name in known}
    least = min(distances.values(), default=allowed + 1)
    if least > allowed or least >= len(typed):
        return []
    return sorted(name for name, far in distances.items() if far == least)[:_MOST]


def _made_of(typed: str, known: Collection[str]) -> list[str]:
    """`memory` → `limit-memory`, `env-add` → `env`."""
    parts = set(typed.split("-"))
    related = [
        name for name in known if parts < set(name.split("-")) or parts > set(name.split("-"))
    ]
    return sorted(related, key=lambda name: (len(name), name))[:_MOST]


def _described(typed: str, known: Mapping[str, str]) -> list[str]:
    """`list-tasks` → the command that says that it lists tasks."""
    parts = {part for part in typed.split("-") if len(part) > 2}
    return [name for name in known if parts and parts <= set(known[name].lower().split())][:_MOST]
