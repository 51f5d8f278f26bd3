"""Merges override files and the files that they include.

An included file is a separate model: its paths are relative to its own directory, and a `.env`
there gives defaults for its variables.  The including files override its declarations.  Two included
files are not merged, so a name that both declare must have the same definition.

`Place.spend` counts work against a limit for the whole load, so that no file can make loading
endless (see `budget`).
"""

import posixpath
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from swarmd.compose.format import shapes
from swarmd.compose.reading.budget import MAX_CHAIN
from swarmd.compose.reading.document import Document, Json, Path, Place
from swarmd.compose.reading.merge import erased, merge, merge_service
from swarmd.compose.reading.reader import IN_DEPLOY, SECTIONS, Reader, section, variables_of
from swarmd.compose.reading.variables import Variables


def without_erased(documents: Sequence[Document]) -> tuple[Document, ...]:
    """Return the documents, each without the keys that a later one resets or overrides."""
    remaining: list[Document] = []
    for document in documents:
        for path in document.erased:
            steps = sum(1 + _estimate_copy_cost(earlier.values) for earlier in remaining)
            Place(document, path).spend(steps)
            remaining = [
                replace(earlier, values=shapes.mapped(erased(earlier.values, path), Place(earlier)))
                for earlier in remaining
            ]
        remaining.append(document)
    return tuple(remaining)


def _estimate_copy_cost(file: Mapping[str, Json]) -> int:
    """Return the cost of making a shallow copy of a file's sections."""
    return sum(len(part) for part in (file, *file.values()) if isinstance(part, dict)) // 64


def combined(
    documents: Sequence[Document],
    reader: Reader,
    above: Sequence[Sequence[str]] = (),
    find_idle: Callable[[Mapping[str, Json]], Collection[str]] = lambda _services: (),
) -> dict[str, Json]:
    """Normalise and merge the documents, with the files that they include.  Raises ComposeError.

    `above` has the names of the files that include them.  `find_idle` returns the services that
    will not run.  As in Compose, the `env_file` of such a service is not read.
    """
    draft = _merge_documents(documents, reader, above)
    services = section(draft.file, "services")
    idle = set(find_idle(services))
    services = {
        name: service if name in idle else draft.finish("services", name)
        for name, service in services.items()
    }
    return {**draft.file, "services": services}


@dataclass(slots=True)
class _Draft:
    """Merged files whose env files may still have to be read.

    In Compose's dialect an `env_file` is read after the merge, and every `environment` overrides
    it.
    """

    file: dict[str, Json] = field(default_factory=dict)
    #: For each service, the reader of its `env_file`, and the place that errors point to.
    readers: dict[str, tuple[Reader, Place]] = field(default_factory=dict)

    def finish(self, kind: str, name: str) -> Json:
        """Return one entry, with the variables and labels of the files that it names."""
        entries = section(self.file, kind)
        if kind != "services" or name not in self.readers:
            return entries[name]
        reader, at = self.readers[name]
        return reader.with_files(section(entries, name), at)

    def list_conflicts(self, other: _Draft) -> Iterator[tuple[str, str]]:
        """Yield the section and name of each entry that the two drafts declare differently."""
        for kind in SECTIONS:
            for name in sorted(section(self.file, kind).keys() & section(other.file, kind).keys()):
                if self.finish(kind, name) != other.finish(kind, name):
                    yield kind, name

    def add(self, other: _Draft, at: Place) -> None:
        """Add the other draft's entries, which replace those with the same names."""
        at.spend(_estimate_copy_cost(self.file))
        for kind in SECTIONS:
            if more := section(other.file, kind):
                self.file[kind] = dict(sorted({**section(self.file, kind), **more}.items()))
        services = section(other.file, "services")
        self.readers |= {name: entry for name, entry in other.readers.items() if name in services}


def _merge_documents(
    documents: Sequence[Document], reader: Reader, above: Sequence[Sequence[str]]
) -> _Draft:
    above = (*above, [document.name for document in documents])
    files = [reader.read(document) for document in documents]
    includes = []
    for document, file in zip(documents, files, strict=True):
        at = Place(document, ("include",))
        entries = shapes.listed(file.pop("include", []), at)
        includes += [_Include(reader, shapes.mapped(entry, at), at, above) for entry in entries]
    Place(documents[-1]).spend((len(files) - 1) * sum(map(_estimate_copy_cost, files)))
    draft = _Draft(merge(files, is_compose=documents[0].is_compose))
    if documents[0].is_compose:
        for name in section(draft.file, "services"):
            key = ("services", name, "env_file")
            # Errors point to the last file that gives the service an `env_file`, if any does.
            document = max(reversed(documents), key=lambda document: document.depth(key))
            draft.readers[name] = reader, Place(document, key[:2])
    if includes:
        included = _load_includes(includes)
        _apply_overrides(included, draft, documents)
        draft.add(included, includes[0].at)
    return draft


def _load_includes(includes: Sequence[_Include]) -> _Draft:
    included = _Draft()
    for include in includes:
        draft = include.load()
        if conflict := next(included.list_conflicts(draft), None):
            kind, name = conflict
            raise include.at.error(
                f"include: {kind}.{name} is declared differently in two included files: rename one "
                "of the two, or list both files in one `path` to merge them"
            )
        included.add(draft, include.at)
    return included


def _apply_overrides(included: _Draft, including: _Draft, documents: Sequence[Document]) -> None:
    """Change the included entries as the including files do, by Compose's rules."""
    for document in documents:
        for path in document.erased:
            at = Place(document, path)
            at.spend(1 + _estimate_copy_cost(included.file))
            included.file = dict(shapes.mapped(erased(included.file, _to_normal_path(path)), at))
    for kind, name in list(included.list_conflicts(including)):
        entries = section(included.file, kind)
        override = section(section(including.file, kind), name)
        entries[name] = merge_service(section(entries, name), override, is_compose=True)
        if "env_file" in override and name in including.readers:
            included.readers[name] = including.readers[name]


def _to_normal_path(path: Path) -> Path:
    """Convert the path of a key in a file as written to its path in the normalised file."""
    # The path of a service's key is ("services", NAME, KEY).  Some keys are moved into `deploy`.
    if path[0] == "services" and len(path) > 2 and path[2] in IN_DEPLOY:
        return (*path[:2], "deploy", *IN_DEPLOY[str(path[2])])
    return path


@dataclass(frozen=True, slots=True)
class _Include:
    """One entry of `include`."""

    reader: Reader
    entry: Mapping[str, Json]
    at: Place
    #: The names of the files that include this entry, directly or indirectly.
    above: Sequence[Sequence[str]]

    def load(self) -> _Draft:
        """Load and merge the entry's files."""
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
        project_directory = str(self.entry.get("project_directory") or posixpath.dirname(paths[0]))
        reader = replace(
            self.reader,
            folder=folder.below(project_directory),
            environment=Variables(
                self.reader.environment, lambda: self._read_defaults(project_directory)
            ),
        )
        return _merge_documents(documents, reader, self.above)

    def _read_defaults(self, project_directory: str) -> dict[str, str]:
        """Return the variables of the entry's `env_file`, or of the `.env` in its folder."""
        named_files = [str(path) for path in shapes.listed(self.entry.get("env_file", []), self.at)]
        defaults: dict[str, str] = {}
        for path in named_files or [posixpath.join(project_directory, ".env")]:
            try:
                text = self.reader.folder.text(path, self.at)
            except FileNotFoundError as error:
                if named_files:
                    raise self.at.refusal(f"{path} not found") from error
                return {}
            defaults.update(variables_of(text, self.reader.environment, path, self.at))
        return defaults
