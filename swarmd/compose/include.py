"""Merges override files and the files that they include.

An included file is a separate model: its paths are relative to its own directory, and a `.env`
there gives defaults for its variables.  Its declarations count as the including file's.  The two
are not merged, so a name that both declare must have the same definition.
"""

import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from swarmd.compose import shapes
from swarmd.compose.budget import MAX_CHAIN
from swarmd.compose.document import Document, Json, Place
from swarmd.compose.merge import erased, merge
from swarmd.compose.reader import SECTIONS, Reader, section, variables_of
from swarmd.compose.variables import Variables


def without_erased(documents: Sequence[Document]) -> tuple[Document, ...]:
    """The documents, each without the keys that a later one resets or overrides."""
    found: list[Document] = []
    for document in documents:
        for path in document.erased:
            Place(document, path).spend(sum(1 + _copy_steps(one.values) for one in found))
            found = [
                replace(earlier, values=shapes.mapped(erased(earlier.values, path), Place(earlier)))
                for earlier in found
            ]
        found.append(document)
    return tuple(found)


def _copy_steps(file: Mapping[str, Json]) -> int:
    """What it costs to copy a file's sections without their contents."""
    return sum(len(part) for part in (file, *file.values()) if isinstance(part, dict)) // 64


def combined(
    documents: Sequence[Document], reader: Reader, above: Sequence[Sequence[str]] = ()
) -> dict[str, Json]:
    """Merge the documents, in normal form; `above` are the files that include them.

    Raises ComposeError.
    """
    above = (*above, [document.name for document in documents])
    files = [reader.read(document) for document in documents]
    wanted = [
        _Include(reader, shapes.mapped(entry, at), at, above)
        for document, file in zip(documents, files, strict=True)
        for at in [Place(document, ("include",))]
        for entry in shapes.listed(file.pop("include", []), at)
    ]
    Place(documents[-1]).spend((len(files) - 1) * sum(map(_copy_steps, files)))
    merged = merge(files, is_compose=documents[0].is_compose)
    services = section(merged, "services")
    for name in services if documents[0].is_compose else ():
        key = ("services", name, "env_file")
        at = Place(max(reversed(documents), key=lambda one: one.depth(key)), key[:2])
        services[name] = reader.with_files(section(services, name), at)
    for include in wanted:
        _add(merged, include.model(), include.at)
    return merged


def _add(file: dict[str, Json], included: Mapping[str, Json], at: Place) -> None:
    at.spend(_copy_steps(file))
    for kind in SECTIONS:
        own, more = section(file, kind), section(included, kind)
        for name in more:
            if name in own and own[name] != more[name]:
                raise at.error(
                    f"include: {kind}.{name} is declared differently here and in an included "
                    "file: rename one of the two"
                )
        if more:
            file[kind] = dict(sorted({**own, **more}.items()))


@dataclass(frozen=True, slots=True)
class _Include:
    """One entry of `include`."""

    reader: Reader
    entry: Mapping[str, Json]
    at: Place
    above: Sequence[Sequence[str]]

    def model(self) -> dict[str, Json]:
        """What the entry's files declare."""
        if len(self.above) > MAX_CHAIN:
            raise self.at.refusal(f"more than {MAX_CHAIN} files are nested: include them directly")
        folder = self.reader.folder
        paths = [str(path) for path in shapes.listed(self.entry["path"], self.at)]
        documents = without_erased(
            [document for path in paths for document in folder.documents(path, self.at)]
        )
        for document in documents:
            if any(document.name in names for names in self.above):
                raise self.at.error(f"include: {document.name} includes itself")
        self.reader.others.extend(documents)
        home = str(self.entry.get("project_directory") or posixpath.dirname(paths[0]))
        reader = replace(
            self.reader,
            folder=folder.below(home),
            environment=Variables(self.reader.environment, lambda: self._defaults(home)),
        )
        return combined(documents, reader, self.above)

    def _defaults(self, home: str) -> dict[str, str]:
        """The variables of the entry's `env_file`, or of the `.env` in its folder."""
        named = [str(path) for path in shapes.listed(self.entry.get("env_file", []), self.at)]
        found: dict[str, str] = {}
        for path in named or [posixpath.join(home, ".env")]:
            try:
                text = self.reader.folder.text(path, self.at)
            except FileNotFoundError as error:
                if named:
                    raise self.at.refusal(f"{path} not found") from error
                return {}
            found.update(variables_of(text, self.reader.environment, path, self.at))
        return found
