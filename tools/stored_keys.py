"""Lists the keys of all that swarmd stores: `python -m tools.stored_keys` updates the committed list.

A *key* is a field's encoded name, its position in a struct that is encoded as an array, a tag, or an
enum's value.  A decoder skips the keys that it does not know, so the value under a renamed key would
be lost in silence.  The list is therefore not updated while a key is missing that is not `RETIRED`.

Each line of the list is `TYPE: KEY -> TYPE …`, with the types inside the key's value.  Two lists are
compared by following the keys from `ROOTS`, so a class may be renamed or moved.
"""

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from msgspec import inspect

LIST = Path(__file__).parents[1] / "tests/fixtures/stored_keys.txt"
#: What is stored → its type.  The names on the left are those of the list, and never change.
ROOTS = {
    "log entry": "swarmd.store.entry:Entry",
    "snapshot": "swarmd.store.entry:SnapshotHead",
    "history": "swarmd.store.history:_Head",
    "history chunk": "swarmd.store.history:Chunk",
    "history event": "swarmd.model.history:Event",
    "raft snapshot": "swarmd.raft.snapshot:Head",
    "raft membership": "swarmd.raft.membership:Change",
    "backup": "swarmd.wire.backup_state:State",
    "sealed login": "swarmd.dispatcher.swarm_logins:Account",
    "sealed certificate": "swarmd.routes.certificates:Keys",
    "identity": "swarmd.peers.identity:Identity",
    "sealed identity": "swarmd.peers.sealed_keys:_Keys",
    "assignments": "swarmd.agent.records:SavedAssignments",
    "memories": "swarmd.agent.records:SavedMemories",
    "homes": "swarmd.agent.records:SavedHomes",
    "leases": "swarmd.agent.records:SavedLeases",
    "folder": "swarmd.agent.folders.store:_Record",
    "folder version": "swarmd.agent.folders.store:FolderVersion",
    "open incidents": "swarmd.manager._quorum_watch:_OpenIncidents",
    "stamp": "swarmd.model.storage.stamps:Stamp",
    "host folders": "swarmd.volumes.host_folders:_Notes",
    "take-over journal": "swarmd.volumes.take_over.runner:Journal",
    "copied image": "swarmd.images.copies:_LocalImage",
    "pulled image": "swarmd.images.prune:_PulledImage",
    "bridge member": "swarmd.dataplane._bridges:members.Owner",
    "pool scrub": "swarmd.ports.pool:Scrub",
    "proxy": "swarmd.routes.haproxy.process:Serving",
    "floating address": "swarmd.keepalived.process:VrrpConfig",
    "app": "swarmd.apps.record:Record",
    "swarm take-over": "swarmd.cli.commands.swarm_mode._record:Record",
}
#: "TYPE: KEY" that was once stored → the migration that converts it, or why nothing needs its value.
#: Old state still has such a key, so it may not be used again.
RETIRED: Mapping[str, str] = {
    "node.NodeStatus: EngineLostAt": "nothing reads it since 0.7",
    "slot_volumes.SlotVolumes: IsReturning": "nothing reads it since 0.7",
    "task.ContainerStatus: RemoteVolumes": "nothing reads it since 0.7",
}
WHAT_TO_DO = """\
Earlier versions have stored these keys, and today's code would skip or refuse them.  For each, either
- keep the key: `new_name: T = msgspec.field(name="OldKey")`, the same tag, value or position; or
- keep reading it, and convert it in swarmd/migrations, with a test on a recorded state; or
- if no value needs it, or no release has written it, say why in RETIRED of tools/stored_keys.py.
Then run `python -m tools.stored_keys`."""

_STORED = "stored"
_TAG = "tag "
_VALUE = "value "

#: type → key → the types inside its value
Keys = dict[str, dict[str, list[str]]]


def collect(roots: Mapping[str, Any]) -> Keys:
    """Return the keys of these types, and of all types inside them."""
    keys: Keys = {}
    names: dict[type, str] = {}

    def visit(info: Any) -> str:
        if info.cls in names:
            return names[info.cls]
        name = f"{info.cls.__module__.rpartition('.')[2]}.{info.cls.__name__}"
        if name in keys:
            name = f"{info.cls.__module__}.{info.cls.__name__}"
        names[info.cls] = name
        keys[name] = {}
        for key, value in _list_keys(info):
            keys[name][key] = [visit(inner) for inner in _list_named(value)]
        return name

    keys[_STORED] = {
        root: [visit(inner) for inner in _list_named(inspect.type_info(kind))]
        for root, kind in roots.items()
    }
    return keys


def _list_keys(info: Any) -> Iterator[tuple[str, object]]:
    if isinstance(info, inspect.EnumType):
        yield from ((f"{_VALUE}{member.value!r}", None) for member in info.cls)
        return
    is_array = isinstance(info, inspect.NamedTupleType) or getattr(info, "array_like", False)
    if getattr(info, "tag", None) is not None:
        yield _TAG + (repr(info.tag) if is_array else f"{info.tag_field}={info.tag!r}"), None
    for position, field in enumerate(info.fields):
        key = f"{position} {field.encode_name}" if is_array else field.encode_name
        yield key, field.type
        if isinstance(field.type, inspect.LiteralType):
            yield from ((f"{key} is {value!r}", None) for value in field.type.values)


def _list_named(info: object) -> Iterator[inspect.Type]:
    """Yield the outermost structs and enums in a type."""
    if isinstance(info, inspect.EnumType) or hasattr(info, "fields"):
        assert isinstance(info, inspect.Type)
        yield info
    elif isinstance(info, tuple):
        for item in info:
            yield from _list_named(item)
    elif isinstance(info, inspect.Type):
        for part in info.__struct_fields__:
            yield from _list_named(getattr(info, part))


def collect_today() -> Keys:
    """Return the keys of all that today's code stores."""
    return collect({root: resolve_name(name) for root, name in ROOTS.items()})


def find_lost(old: Keys, new: Keys) -> list[str]:
    """Return each "TYPE: KEY" of the old list that the new one does not read in the same place."""
    lost = set()
    seen = set()
    pending = [(_STORED, _STORED)]
    while pending:
        pair = pending.pop()
        if pair in seen:
            continue
        seen.add(pair)
        old_type, new_type = pair
        for key, old_types in old[old_type].items():
            if key not in new[new_type]:
                lost.add(f"{old_type}: {key}")
                continue
            heirs = _index_by_role(new, new[new_type][key])
            for role, inner in _index_by_role(old, old_types).items():
                if role in heirs:
                    pending.append((inner, heirs[role]))
                else:
                    lost.add(f"{old_type}: {key} -> {inner}")
    return sorted(lost)


def _index_by_role(keys: Keys, types: list[str]) -> dict[tuple[str, int], str]:
    """Index the types in one value as a decoder tells them apart: by tag, or else by kind and order."""
    indexed: dict[tuple[str, int], str] = {}
    for name in types:
        first_key = next(iter(keys[name]), "")
        role = first_key if first_key.startswith(_TAG) else ""
        if first_key.startswith(_VALUE):
            role = _VALUE
        indexed[role, sum(known == role for known, _ in indexed)] = name
    return indexed


def find_unmigrated(old: Keys, new: Keys, retired: Mapping[str, str]) -> list[str]:
    """Return the keys that are lost without being retired, or are used again although they are."""
    present = {f"{name}: {key}" for name in new for key in new[name]}
    reused = [f"{key} is retired, and may not be used again" for key in retired if key in present]
    return [key for key in find_lost(old, new) if key not in retired] + reused


def render(keys: Keys) -> str:
    """Return the text of the list."""
    lines = [
        "# The keys of all that swarmd stores.  Only `python -m tools.stored_keys` edits this file."
    ]
    for name in sorted(keys):
        lines += [
            f"{name}: {key} -> {' '.join(types)}" if types else f"{name}: {key}"
            for key, types in keys[name].items()
        ] or [f"{name}: "]
    return "".join(f"{line.rstrip()}\n" for line in lines)


def parse(text: str) -> Keys:
    """Read what `render` has written."""
    keys: Keys = {}
    for line in text.splitlines()[1:]:
        name, _, rest = line.partition(":")
        key, _, types = rest.strip().partition(" -> ")
        keys.setdefault(name, {})
        if key:
            keys[name][key] = types.split()
    return keys


def main() -> None:
    """Update the list, unless that would hide a lost key."""
    today = collect_today()
    if unmigrated := find_unmigrated(parse(LIST.read_text()), today, RETIRED):
        sys.exit("\n".join([*unmigrated, WHAT_TO_DO]))
    LIST.write_text(render(today))


if __name__ == "__main__":
    main()
