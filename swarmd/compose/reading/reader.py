"""Normalises one file: replaces variables, checks keys, resolves paths and other files.

A service that `extends` another, in any file, is merged with it by the rules for override files.
"""

import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from swarmd.compose.errors import ComposeError
from swarmd.compose.format import build, mounts, shapes
from swarmd.compose.format.resources import normalised
from swarmd.compose.format.schema import FILE, FORBIDDEN, SERVICE
from swarmd.compose.notes import Severity
from swarmd.compose.reading.budget import MAX_CHAIN, value_steps
from swarmd.compose.reading.document import Document, Json, Path, Place
from swarmd.compose.reading.envfile import (
    has_compose_syntax,
    parse_as_compose,
    parse_env_file,
    parse_service_env,
)
from swarmd.compose.reading.folder import Folder
from swarmd.compose.reading.interpolate import interpolate
from swarmd.compose.reading.merge import erased, merge_service, once_each
from swarmd.compose.reading.variables import Variables
from swarmd.errors import InvalidArgumentError

SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
#: Keys of a service → where they belong in `deploy`.
IN_DEPLOY = {
    "scale": ("replicas",),
    "cpus": ("resources", "limits", "cpus"),
    "mem_limit": ("resources", "limits", "memory"),
    "pids_limit": ("resources", "limits", "pids"),
    "mem_reservation": ("resources", "reservations", "memory"),
}
#: File and name of a service.
_Base = tuple[str, str]
#: What reading a base costs, apart from its content.
_BASE_STEPS = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Reader:
    """Reads compose files whose relative paths start at one folder."""

    environment: Variables
    is_interpolating: bool
    folder: Folder
    #: of other files, which the files extend or include; filled while they are read
    others: list[Document]
    #: (folder, path) → the documents of a file that services extend; filled likewise
    extended: dict[tuple[str, str], tuple[Document, ...]] = field(default_factory=dict)

    def read(self, document: Document) -> dict[str, Json]:
        """The file in normal form.  Raises ComposeError."""
        top = Place(document)
        _refuse_forbidden(document, _services(document))
        file = dict(shapes.mapped(FILE(self._interpolated(document.values, top), top), top))
        file["services"] = {
            name: self._service(service, top / "services" / name)
            for name, service in section(file, "services").items()
        }
        for kind in SECTIONS[1:]:
            if kind in file:
                file[kind] = normalised(
                    kind,
                    section(file, kind),
                    top / kind,
                    folder=self.folder.path,
                    environment=self.environment,
                )
        return file

    def _interpolated(self, value: Json, at: Place) -> Json:
        return interpolate(value, at, self.environment) if self.is_interpolating else value

    def _service(self, service: Json, at: Place, above: Sequence[_Base] = ()) -> dict[str, Json]:
        """`above` are the services that extend this one."""
        found = dict(shapes.mapped(service, at))
        own = self._fill_variables(shapes.mapped(found.get("environment", {}), at), at)
        at.spend(value_steps(own) - len(own))  # the client's values may be long
        inner = self.folder.inner if at.is_compose else ""
        entries = (
            shapes.mapped(entry, at) for entry in shapes.listed(found.get("env_file", []), at)
        )
        files = [
            {**entry, "path": posixpath.join(inner, str(entry.get("path", "")))}
            for entry in entries
        ]
        labels = self._file_labels(found.pop("label_file", []), at / "label_file")
        read: dict[str, Json] = {"environment": own, "env_file": files, "label_file": labels}
        found |= {key: value for key, value in read.items() if value}
        if not at.is_compose:
            found = self.with_files(found, at)
        if "volumes" in found:
            found["volumes"] = self._mounts(found["volumes"], at / "volumes")
        if "build" in found:
            found["build"] = build.normal(found["build"], self.folder)
        deploy = shapes.mapped(found.get("deploy", {}), at / "deploy")
        if "restart" in found and "restart_policy" in deploy:
            (at / "restart").note(
                Severity.IGNORED, "deploy.restart_policy is given", has_remedy=False
            )
        found = _with_all_in_deploy(found)
        if "extends" not in found:
            return found
        extends = shapes.mapped(found.pop("extends"), at / "extends")
        return merge_service(self._base(extends, at, above), found, is_compose=at.is_compose)

    def _base(self, extends: Json, at: Place, above: Sequence[_Base]) -> dict[str, Json]:
        """The service that the one at a place extends."""
        entry = shapes.mapped(extends, at)
        where = at / "extends"
        name = str(entry["service"])
        file = entry.get("file")
        reader = self
        document = at.document
        if file is not None:
            reader, document = self._open_extended(str(file), name, where)
        above = (*above, (at.document.name, at.service))
        if (document.name, name) in above:
            raise where.refusal(f"{name} extends itself, directly or indirectly")
        if len(above) > MAX_CHAIN:
            raise where.refusal(
                f"a chain of more than {MAX_CHAIN} services extends {name}: shorten the chain"
            )
        services = _services(document)
        if name not in services:
            raise where.refusal(f"{document.name} has no service {name}")
        value = services[name]
        where.spend(_BASE_STEPS + value_steps(value) + len(at.document.erased) // 16)
        for path in at.document.erased:
            if path[:2] == at.path[:2] and path[2:]:
                value = erased(value, path[2:])
        base = at.document.bases[at.service] = Place(document, ("services", name))
        _refuse_forbidden(document, {name: value})
        return reader._service(SERVICE(reader._interpolated(value, base), base), base, above)  # noqa: SLF001 - its own class

    def _open_extended(self, path: str, name: str, at: Place) -> tuple["Reader", Document]:
        """Another file, and who reads it; of its documents the last that has the service."""
        key = (self.folder.inner, path)
        if key not in self.extended:
            self.extended[key] = self.folder.documents(path, at)
            self.others.extend(self.extended[key])
        documents = self.extended[key]
        reader = replace(self, folder=self.folder.below(posixpath.dirname(path)))
        having = [document for document in documents if name in _services(document)]
        return reader, (having or documents)[-1]

    def with_files(self, service: Mapping[str, Json], at: Place) -> dict[str, Json]:
        """The service with its `env_file` and `label_file` below its own variables and labels.

        Docker's stacks do that in each file.  Compose does it after merging, so there the paths
        are from the first file's folder.
        """
        found = dict(service)
        own = section(service, "environment")
        reader = replace(self, folder=replace(self.folder, inner="")) if at.is_compose else self
        of_files = reader._of_files(found.pop("env_file", []), own, at)  # noqa: SLF001 - its own class
        at.spend(value_steps(of_files) - len(of_files))
        labels = section(found, "label_file") | section(found, "labels")
        found.pop("label_file", None)
        for key, both in (("environment", of_files | own), ("labels", labels)):
            if both:
                found[key] = {name: both[name] for name in sorted(both)}
        return found

    def _of_files(self, files: Json, own: Mapping[str, Json], at: Place) -> dict[str, Json]:
        """Later files over earlier ones.  In Compose, their values may name the service's variables."""
        found: dict[str, Json] = {}
        for entry in shapes.listed(files, at):
            known = (found | dict(own)) if at.is_compose else {}
            more = {name: str(value) for name, value in known.items() if value is not None}
            reader = replace(self, environment=Variables(self.environment, more.copy))
            found.update(reader._from_file(shapes.mapped(entry, at), at / "env_file"))  # noqa: SLF001 - its own class
        return found

    def _file_labels(self, paths: Json, at: Place) -> dict[str, Json]:
        """The files have the form of an `env_file`.  Later ones win."""
        found: dict[str, Json] = {}
        for path in shapes.listed(paths, at):
            found.update(self._from_file({"path": path}, at))
        return {name: value or "" for name, value in found.items()}

    def _from_file(self, entry: Mapping[str, Json], at: Place) -> dict[str, Json]:
        path = str(entry.get("path", ""))
        try:
            text = self.folder.text(path, at)
            if entry.get("format") != "raw" and (at.is_compose or has_compose_syntax(text)):
                return {**variables_of(text, self.environment, posixpath.normpath(path), at)}
            lines = parse_service_env(text, path)
        except FileNotFoundError as error:
            if entry.get("required") is False:
                return {}
            raise at.refusal(f"{path} not found") from error
        except ComposeError:
            raise
        except InvalidArgumentError as error:
            raise at.refusal(f"invalid env file: {error}") from error
        return self._fill_variables(
            {key: value for key, value in lines if value is not None or key in self.environment}, at
        )

    def _fill_variables(self, variables: Mapping[str, Json], at: Place) -> dict[str, Json]:
        """Variables without value take the client's, if there is one.

        So do empty ones in Docker's stacks; but what is emptied on purpose is not filled by a file.
        """
        fills = {} if at.is_compose else self.environment.own
        return {
            name: self.environment.get(name) if value is None else value or fills.get(name, "")
            for name, value in variables.items()
        }

    def _mounts(self, value: Json, at: Place) -> list[Json]:
        found: list[Json] = [
            mounts.resolved(
                shapes.mapped(mount, at / index),
                at / index,
                folder=self.folder.path,
                environment=self.environment,
            )
            for index, mount in enumerate(shapes.listed(value, at))
        ]
        return once_each(found, "volumes") if at.is_compose else found


def variables_of(text: str, known: Mapping[str, str], name: str, at: Place) -> dict[str, str]:
    """The variables of a file in the form of a `.env`, which the compose file names at `at`."""
    budget = at.document.budget
    if not at.is_compose:
        return parse_env_file(text, known, name=name, budget=budget)
    warn = partial(at.note, Severity.DOUBTFUL)
    return parse_as_compose(text, known, name=name, warn=warn, budget=budget)


def _with_all_in_deploy(service: dict[str, Json]) -> dict[str, Json]:
    """The service with other words for what `deploy` says put there; `deploy` itself counts."""
    own = {key: value for key, value in service.items() if key not in IN_DEPLOY}
    for key, path in IN_DEPLOY.items():
        if key in service:
            value = service[key]
            for part in reversed(path):
                value = {part: value}
            own["deploy"] = merge_service({"deploy": value}, own)["deploy"]
    return own


def section(file: Mapping[str, Json], key: str) -> dict[str, Json]:
    """`services`, `networks` … of a file in normal form."""
    found = file.get(key, {})
    assert isinstance(found, dict)  # FILE made it
    return found


def _services(document: Document) -> Mapping[str, Json]:
    """As they are written; none, if that is no mapping."""
    services = document.values.get("services")
    return services if isinstance(services, dict) else {}


def _refuse_forbidden(document: Document, services: Mapping[str, Json]) -> None:
    found: list[tuple[int, Path]] = []
    for name, service in services.items():
        if not isinstance(service, dict):
            continue
        for key in service:
            if key in FORBIDDEN and document.major_version != "2":
                path = ("services", name, key)
                found.append((document.line(path), path))
    if found:
        raise _forbidden(document, sorted(found))


def _forbidden(document: Document, found: Sequence[tuple[int, Path]]) -> ComposeError:
    """Docker's text, with every place."""
    lines = [
        f"{path[2]}: {FORBIDDEN[str(path[2])]} ({document.name}:{line}, service {path[1]})"
        for line, path in found
    ]
    problem = "\n\n".join(["Compose file contains unsupported options:", *lines])
    return Place(document, found[0][1]).error(problem)
