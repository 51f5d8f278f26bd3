"""Reports for each key of stack files whether it is used, mapped or ignored, and why."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading.reader import IN_DEPLOY, SECTIONS

#: Maps the keys of a service that are merged into another key to that key.
_MOVED = {
    **{key: ".".join(("deploy", *path)) for key, path in IN_DEPLOY.items()},
    "env_file": "environment",
    "label_file": "labels",
    "restart": "deploy.restart_policy",
}
#: The severities of the notes whose key still takes effect.
_STILL_EFFECTIVE = (Severity.CORRECTED, Severity.DOUBTFUL, Severity.DIFFERENT)


@dataclass(frozen=True, slots=True)
class Part:
    """The report on one service, network, volume, secret or config.

    A report with the title `file` has the notes that belong to none of them.
    """

    title: str
    #: The keys that are used as they were written.
    taken: tuple[str, ...]
    #: Maps each translated key to the key that it became.
    moved: Mapping[str, str]
    notes: tuple[Note, ...]

    def __str__(self) -> str:
        lines = [self.title]
        if self.taken:
            lines.append(f"  taken     {', '.join(self.taken)}")
        lines += [f"  moved     {key} → {to}" for key, to in self.moved.items()]
        lines += [f"  {_describe_kind(note):9} {_format_note(note)}" for note in self.notes]
        return "\n".join(lines)


def checked(loaded: Loaded) -> list[Part]:
    """Return a report for each part of the stack, in the order of the files."""
    parts = list(_list_parts(loaded))
    reported = {note for part in parts for note in part.notes}
    other_notes = tuple(note for note in loaded.notes if note not in reported)
    return [*parts, Part("file", (), {}, other_notes)] if other_notes else parts


def _list_parts(loaded: Loaded) -> Iterator[Part]:
    notes: dict[tuple[str, str], list[Note]] = {}
    for note in loaded.notes:
        for owner in _list_owners(note):
            notes.setdefault(owner, []).append(note)
    for section in SECTIONS:
        keys_by_name: dict[str, dict[str, None]] = {}
        for document in loaded.documents:
            entries = document.values.get(section)
            if isinstance(entries, Mapping):
                for name, entry in entries.items():
                    keys = entry if isinstance(entry, Mapping) else ()
                    keys_by_name.setdefault(str(name), {}).update(dict.fromkeys(map(str, keys)))
        for name, keys in keys_by_name.items():
            entry_notes = tuple(notes.get((section, name), ()))
            yield _make_part(loaded, section, name, keys, entry_notes)


def _make_part(
    loaded: Loaded, section: str, name: str, keys: Mapping[str, None], notes: tuple[Note, ...]
) -> Part:
    is_service = section == "services"
    key_prefix = "" if is_service else f"{section}.{name}."
    title = f"{section.removesuffix('s')} {name}"
    if name in loaded.left_out and is_service:
        return Part(title, (), {}, notes)
    ignored = {
        note.key.removeprefix(key_prefix) for note in notes if note.severity not in _STILL_EFFECTIVE
    }
    moved: dict[str, str] = {}
    if is_service:
        moved = {key: _MOVED[key] for key in keys if key in _MOVED and key not in ignored}
        moved |= loaded.moved.get(name, {})
    taken = tuple(key for key in keys if key not in ignored and key not in moved)
    return Part(title, taken, moved, notes)


def _list_owners(note: Note) -> list[tuple[str, str]]:
    """Return each (section, name) that the note may be about.  A name can contain dots."""
    if note.service:
        return [("services", note.service)]
    section, *parts = note.key.split(".")
    return [(section, ".".join(parts[:count])) for count in range(1, len(parts))]


def _describe_kind(note: Note) -> str:
    return "note" if note.severity in _STILL_EFFECTIVE else "left out"


def _format_note(note: Note) -> str:
    key = f"{note.key}: " if note.key and note.severity is not Severity.LEFT_OUT else ""
    return f"{key}{note.text} ({note.file}:{note.line})"
