"""Loads Compose files into one model: parses, normalises, merges, selects and translates them.

    text → documents → normal form (reader) ┐
    text → ...                              ┴→ merged (include) → without inactive profiles

The *model* is the merged content of the files.  *Translation* rewrites the keys that Compose
honours and `docker stack deploy` ignores, such as `privileged`, into what a swarm understands.  A
*note* tells the user of a key that has no effect.  Nothing here reads a file or the environment:
both come in as arguments.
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
from swarmd.compose.errors import ComposeError
from swarmd.compose.format import shapes
from swarmd.compose.model import Model
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading import profiles
from swarmd.compose.reading.budget import Budget
from swarmd.compose.reading.document import EMPTY_FILE, Document, Path, Place, parse
from swarmd.compose.reading.folder import Folder, ReadFile
from swarmd.compose.reading.include import combined, without_erased
from swarmd.compose.reading.reader import SECTIONS, Reader, section
from swarmd.compose.reading.variables import Variables
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.grants import allow_flags

DEFAULT_VERSION = "3.13"
_VERSIONS = ("2", *(f"2.{minor}" for minor in range(5)), *(f"3.{minor}" for minor in range(14)))
_DISABLED_PROFILE_NOTE = "deployed only with --profile NAME"


@dataclass(frozen=True, slots=True)
class Loaded:
    """The merged model of all files, with its notes and source documents."""

    #: The merged files after translation. This is what is deployed.
    model: Model
    #: The notes on what has no effect, ordered by file and line.
    notes: tuple[Note, ...]
    documents: tuple[Document, ...]
    #: the client's variables, from which secrets and configs may come
    environment: Mapping[str, str] = field(repr=False)
    #: The merged files before translation, as `stack config` prints them.
    written: Model
    #: For each service, what each of its translated keys became.
    moved: Mapping[str, Mapping[str, str]]
    #: The services that are not deployed, because none of their profiles is enabled.
    left_out: tuple[str, ...] = ()
    #: The absolute path of the first file's folder.
    folder: str = ""
    #: The paths that services of disabled profiles mount writable, each with one such profile.
    left_out_writes: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_compose(self) -> bool:
        """Whether the files were read as `docker compose` reads them, and not as a stack."""
        return self.documents[0].is_compose

    def place(self, *path: str | int) -> Place:
        """Return where a path of the model was written: in the file that has most of the path.

        If several files have equally much of it, the last one wins, as it does in the merge.
        """
        return _find_place(self.documents, path)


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
    """Load Compose files, given as (name, text) in the order in which they override each other.

    `environment` has the values for interpolation, and for variables that are listed without a
    value.  Pass a `Variables` to add a `.env`.

    `read_file` reads the files that `env_file`, `extends` and `include` name, by their paths from
    the first file's folder, and may raise OSError.  `folder` is the absolute path of that folder,
    for relative bind mounts.  If it is empty, the folder in the first file's name is used.

    `asked_profiles` are the profiles to enable.  If there are none, COMPOSE_PROFILES decides.  The
    profiles of the `named` services are enabled too.

    `is_compose` selects the dialect of `docker compose` instead of that of `docker stack deploy`.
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
    if all(document.is_blank for document in documents):
        raise ComposeError(EMPTY_FILE, file=documents[0].name, line=1)
    version = DEFAULT_VERSION if is_compose else _read_version(documents)
    is_version_3 = any(document.major_version == "3" for document in documents)
    variables = environment if isinstance(environment, Variables) else Variables(environment)
    shown_folder = posixpath.dirname(files[0][0])
    reader = Reader(
        environment=variables,
        is_interpolating=interpolate,
        folder=Folder(path=folder or shown_folder, shown=shown_folder, read_file=read_file),
        others=[],
        extended={},
    )
    find_left_out = partial(
        profiles.left_out, asked=asked_profiles, environment=variables, named=named
    )
    # An idle service's `env_file` is not read.  With `set`, all services count as idle.
    merged = combined(documents, reader, find_idle=find_left_out if with_env_files else set)
    documents = (*reader.others, *documents)  # add the files that `include` and `extends` have read
    left_out = find_left_out(section(merged, "services"))
    left_out_writes = profiles.map_written_paths(merged, left_out)
    merged = profiles.without(merged, left_out)
    model = {**{section: {} for section in SECTIONS}, **merged, "version": version}
    # The cast is safe: `schema.FILE` and `resources` have checked and normalised these values.
    written = cast("Model", model)
    has_classic_rules = not (is_version_3 or is_compose)
    services = _translate_services(written, documents, has_classic_rules=has_classic_rules)
    return Loaded(
        model={
            **written,
            "services": {name: translation.service for name, translation in services.items()},
        },
        notes=_collect_notes(documents, left_out, _list_built(written) if is_compose else ()),
        documents=documents,
        environment=variables,
        written=written,
        moved={name: translation.moved for name, translation in services.items()},
        left_out=left_out,
        folder=reader.folder.path,
        left_out_writes=left_out_writes,
    )


def _translate_services(
    written: Model, documents: Sequence[Document], *, has_classic_rules: bool
) -> Services:
    def locate(*path: str) -> Place:
        return _find_place(documents, ("services", *path))

    services = {
        name: Translation(name, copy.deepcopy(service), partial(locate, name))
        for name, service in written["services"].items()
    }
    for translation in services.values():
        translate_host_access(translation)
        legacy.translate_limits(translation)
        if has_classic_rules:
            legacy.translate_rules(translation)
    is_compose = documents[0].is_compose
    if is_compose:
        for translation in services.values():
            single_host.translate(translation, services)
    translate_relations(services)
    honours_single_host_keys = is_compose or written["version"].startswith("2")
    legacy.translate_single_host(services, is_honoured=honours_single_host_keys)
    if is_compose:
        for translation in services.values():
            single_host.add_name(translation, services)
    return services


def within_grants(loaded: Loaded, node_grants: Callable[[], Sequence[Collection[str]]]) -> Loaded:
    """Return the stack without the host access that no node allows, with a note on each such key.

    Docker runs these services without that access.  Requesting it would replace their running tasks
    by tasks that stay pending.  In Compose's dialect, such a key raises ComposeError instead.

    A grant is a node's permission for one kind of host access, such as privileged containers.
    `node_grants` returns the grants of each node.  It is called only if a service needs a grant.
    """
    services = dict(loaded.model["services"])
    # Against an empty list of nodes, `denied_keys` returns every key that needs a grant.
    needing_grants = [name for name, service in services.items() if denied_keys(service, [])]
    nodes = node_grants() if needing_grants else []
    notes = list(loaded.notes)
    for name in needing_grants:
        denied = denied_keys(services[name], nodes)
        allowed_options = {
            key: labels for key, labels in services[name]["options"].items() if key not in denied
        }
        services[name] = {**services[name], "options": allowed_options}
        all_grants = dict.fromkeys(grant for grants in denied.values() for grant in grants)
        for key, grants in denied.items():
            at = loaded.place("services", name, *key.split("."))
            # In Compose's dialect the first denied key raises, so its error names the grants that
            # all of the service's keys lack.
            flags = allow_flags(all_grants if loaded.is_compose else grants)
            remedy = f"start swarmd on a node with {flags}, then deploy again"
            if loaded.is_compose:
                raise at.refusal(f"no node allows it: {remedy}")
            why = f"no node allows it, so the service runs without it: {remedy}"
            notes.append(replace(at.remark(Severity.UNSUPPORTED, why), service=name, key=key))
    return replace(loaded, model={**loaded.model, "services": services}, notes=tuple(notes))


def _find_place(documents: Sequence[Document], path: Path) -> Place:
    best = max(reversed(documents), key=lambda document: document.depth(path))
    service_depth = 2  # the length of the path ("services", NAME)
    is_service_key = path[:1] == ("services",) and len(path) > service_depth
    if is_service_key and best.depth(path) == service_depth:
        # The service lacks the key, and may have inherited it through `extends`.
        service_name = str(path[1])
        key_path = path[service_depth:]
        for base in filter(None, (document.bases.get(service_name) for document in documents)):
            inherited = _find_place([base.document], (*base.path, *key_path))
            if inherited.document.depth(inherited.path) > service_depth:
                return inherited
    return Place(best, path)


def _read_version(documents: Sequence[Document]) -> str:
    versions: list[str] = []
    for document in documents:
        at = Place(document, ("version",))
        given = document.values.get("version")
        version = "" if given is None else shapes.text(given, at)
        versions.append(DEFAULT_VERSION if version in ("", "3") else version)
        # A first file of version 2.x may be followed by any 2.x, or by a file without a version.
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


def _collect_notes(
    documents: Sequence[Document], left_out: Sequence[str], built: Collection[str]
) -> tuple[Note, ...]:
    """Collect the notes of all documents, ordered by file and line.

    A service that is left out gets only the note that says so.  A service that is built gets no
    note on `platform`, because the build honours that key.
    """
    for name in left_out:
        _find_place(documents, ("services", name, "profiles")).note(
            Severity.LEFT_OUT, _DISABLED_PROFILE_NOTE
        )
    left_out_names = set(left_out)
    notes = [
        note
        for document in documents
        for note in sorted(document.notes, key=lambda note: (note.line, note.key))
        if note.service not in left_out_names or note.severity is Severity.LEFT_OUT
        if not (note.key == "platform" and note.service in built)
    ]
    # A service that two others extend was read twice, so drop the duplicate notes.
    return tuple(dict.fromkeys(notes))
