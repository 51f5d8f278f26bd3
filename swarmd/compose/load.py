"""Files to one model: parse, read, merge, choose, translate.

    text → documents → normal form (reader) ┐
    text → ...                              ┴→ merged (include) → without what nobody asked for

Nothing here reads a file or the environment: both come in as arguments.
"""

import copy
import posixpath
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import cast

from swarmd.compose.dialects import legacy, single_host
from swarmd.compose.dialects.host_access import denied_keys, translate_host_access
from swarmd.compose.dialects.relations import Services, translate_relations
from swarmd.compose.dialects.translation import Translation
from swarmd.compose.format import shapes
from swarmd.compose.model import Model
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading import profiles
from swarmd.compose.reading.budget import Budget
from swarmd.compose.reading.document import Document, Path, Place, parse
from swarmd.compose.reading.folder import Folder, ReadFile
from swarmd.compose.reading.include import combined, without_erased
from swarmd.compose.reading.reader import SECTIONS, Reader, section
from swarmd.compose.reading.variables import Variables
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.grants import allow_flags

DEFAULT_VERSION = "3.13"
_VERSIONS = ("2", *(f"2.{minor}" for minor in range(5)), *(f"3.{minor}" for minor in range(14)))
_PROFILES = "deployed only with --profile NAME"


@dataclass(frozen=True, slots=True)
class Loaded:
    """The merged model of all files, with its notes and source documents."""

    model: Model
    #: what has no effect, by file and line
    notes: tuple[Note, ...]
    documents: tuple[Document, ...]
    #: the client's variables, from which secrets and configs may come
    environment: Mapping[str, str] = field(repr=False)
    #: the model before translation, as `stack config` prints it
    written: Model
    #: service → key → what it was translated to
    moved: Mapping[str, Mapping[str, str]]
    #: services of the files that run only if one of their profiles is asked for
    left_out: tuple[str, ...] = ()
    #: the first file's, absolute
    folder: str = ""

    @property
    def is_compose(self) -> bool:
        """Whether the files have Compose's meaning."""
        return self.documents[0].is_compose

    def place(self, *path: str | int) -> Place:
        """Where `path` of the model was written: in the last file that has most of it."""
        return _place(self.documents, path)


def load(  # noqa: PLR0913 - all that the outcome depends on
    files: Sequence[tuple[str, str]],
    environment: Mapping[str, str],
    *,
    asked_profiles: Sequence[str] = (),
    named: Sequence[str] = (),
    interpolate: bool = True,
    read_file: ReadFile | None = None,
    folder: str = "",
    is_compose: bool = False,
    with_env_files: bool = True,
) -> Loaded:
    """Read compose files: (name, text) in the order in which they override each other.

    `environment` (with a `.env`: `Variables`) feeds interpolation and variables without value.
    `read_file` reads what the files name (`env_file`, `extends`, `include`), by its path from the
    first file's folder, and may raise OSError.
    `folder` is that folder, absolute, for relative bind mounts; empty = as in the first name.
    `asked_profiles` are those whose services are wanted; empty = as COMPOSE_PROFILES says.
    `named` are services whose own profiles are wanted too.
    `is_compose` chooses the dialect: that of `docker compose`, and not of `docker stack deploy`.
    Without `with_env_files`, a project's services lack the variables of their `env_file`.
    Several documents in one file override each other as files do.  Raises ComposeError.
    """
    if not files:
        raise InvalidArgumentError("Specify a Compose file (with --compose-file)")
    budget = Budget()
    documents = without_erased(
        [
            document
            for name, text in files
            for document in parse(name, text, budget, is_compose=is_compose)
        ]
    )
    version = DEFAULT_VERSION if is_compose else _version(documents)
    is_version_3 = any(document.major_version == "3" for document in documents)
    variables = environment if isinstance(environment, Variables) else Variables(environment)
    shown = posixpath.dirname(files[0][0])
    reader = Reader(
        environment=variables,
        is_interpolating=interpolate,
        folder=Folder(path=folder or shown, shown=shown, read_file=read_file),
        others=[],
        extended={},
    )
    find_left_out = partial(
        profiles.left_out, asked=asked_profiles, environment=variables, named=named
    )
    merged = combined(documents, reader, find_idle=find_left_out if with_env_files else set)
    documents = (*reader.others, *documents)
    left_out = find_left_out(section(merged, "services"))
    merged = profiles.without(merged, left_out)
    model = {**{section: {} for section in SECTIONS}, **merged, "version": version}
    # The shapes of `schema.FILE` and `resources` are what the types of `model` describe.
    written = cast("Model", model)
    services = _translated(written, documents, has_rules=not (is_version_3 or is_compose))
    return Loaded(
        model={
            **written,
            "services": {name: translation.service for name, translation in services.items()},
        },
        notes=_notes(documents, left_out, _list_built(written) if is_compose else ()),
        documents=documents,
        environment=variables,
        written=written,
        moved={name: translation.moved for name, translation in services.items()},
        left_out=left_out,
        folder=reader.folder.path,
    )


def _translated(written: Model, documents: Sequence[Document], *, has_rules: bool) -> Services:
    def locate(*path: str) -> Place:
        return _place(documents, ("services", *path))

    services = {
        name: Translation(name, copy.deepcopy(service), partial(locate, name))
        for name, service in written["services"].items()
    }
    for translation in services.values():
        translate_host_access(translation)
        legacy.translate_limits(translation)
        if has_rules:
            legacy.translate_rules(translation)
    is_compose = documents[0].is_compose
    if is_compose:
        for translation in services.values():
            single_host.translate(translation, services)
    translate_relations(services)
    is_honoured = is_compose or written["version"].startswith("2")
    legacy.translate_single_host(services, is_honoured=is_honoured)
    if is_compose:
        for translation in services.values():
            single_host.add_name(translation, services)
    return services


def within_grants(loaded: Loaded, node_grants: Callable[[], Sequence[Collection[str]]]) -> Loaded:
    """The stack without the host access that no node allows, and with a note on each such key.

    Docker runs these services without it.  Asking for it would replace their tasks by pending ones.
    `node_grants` returns the grants of each node, and is called only if they matter.
    In Compose's dialect such a key raises ComposeError.
    """
    services = dict(loaded.model["services"])
    needy = [name for name, service in services.items() if denied_keys(service, [])]
    nodes = node_grants() if needy else []
    notes = list(loaded.notes)
    for name in needy:
        denied = denied_keys(services[name], nodes)
        kept = {
            key: labels for key, labels in services[name]["options"].items() if key not in denied
        }
        services[name] = {**services[name], "options": kept}
        for key, grants in denied.items():
            at = loaded.place("services", name, *key.split("."))
            remedy = f"start swarmd on a node with {allow_flags(grants)}, then deploy again"
            if loaded.is_compose:
                raise at.refusal(f"no node allows it: {remedy}")
            why = f"no node allows it, so the service runs without it: {remedy}"
            notes.append(replace(at.remark(Severity.UNSUPPORTED, why), service=name, key=key))
    return replace(loaded, model={**loaded.model, "services": services}, notes=tuple(notes))


def _place(documents: Sequence[Document], path: Path) -> Place:
    best = max(reversed(documents), key=lambda document: document.depth(path))
    if path[:1] == ("services",) and path[2:] and best.depth(path) == 2:
        # The service lacks the key, and may have inherited it.
        for base in filter(None, (document.bases.get(str(path[1])) for document in documents)):
            inherited = _place([base.document], (*base.path, *path[2:]))
            if inherited.document.depth(inherited.path) > 2:
                return inherited
    return Place(best, path)


def _version(documents: Sequence[Document]) -> str:
    versions: list[str] = []
    for document in documents:
        at = Place(document, ("version",))
        given = document.values.get("version")
        version = "" if given is None else shapes.text(given, at)
        versions.append(DEFAULT_VERSION if version in ("", "3") else version)
        is_compatible = versions[0].startswith("2") and document.major_version in ("", "2")
        if versions[0] != versions[-1] and not is_compatible:
            raise at.error(
                f"version mismatched between two composefiles : {versions[0]} and {versions[-1]}"
            )
        if versions[-1] not in _VERSIONS:
            raise at.error(f"unsupported Compose file version: {version}")
    return versions[0]


def _list_built(written: Model) -> set[str]:
    return {name for name, service in written["services"].items() if "build" in service}


def _notes(
    documents: Sequence[Document], left_out: Sequence[str], built: Collection[str]
) -> tuple[Note, ...]:
    """By file and line; of a service that is left out, that alone.  A build honours `platform`."""
    for name in left_out:
        _place(documents, ("services", name, "profiles")).note(Severity.LEFT_OUT, _PROFILES)
    gone = set(left_out)
    found = [
        note
        for document in documents
        for note in sorted(document.notes, key=lambda note: (note.line, note.key))
        if note.service not in gone or note.severity is Severity.LEFT_OUT
        if not (note.key == "platform" and note.service in built)
    ]
    # What two services extend was read twice.
    return tuple(dict.fromkeys(found))
