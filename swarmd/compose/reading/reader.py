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
#: The file and the name of a service.
_Base = tuple[str, str]
#: The cost of reading a service that another extends, apart from its content.
_BASE_STEPS = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Reader:
    """Reads compose files whose relative paths start at one folder."""

    environment: Variables
    is_interpolating: bool
    folder: Folder
    #: The documents of the other files that these extend or include, added while they are read.
    others: list[Document]
    #: A cache of the documents of each file that services extend, by folder and path.
    extended: dict[tuple[str, str], tuple[Document, ...]] = field(default_factory=dict)

    def read(self, document: Document) -> dict[str, Json]:
        """Return the file in normal form.  Raises ComposeError."""
        top = Place(document)
        _refuse_forbidden(document, _get_services(document))
        file = dict(shapes.mapped(FILE(self._interpolated(document.values, top), top), top))
        file["services"] = {
            name: self._read_service(service, top / "services" / name)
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

    def _read_service(
        self, service: Json, at: Place, extenders: Sequence[_Base] = ()
    ) -> dict[str, Json]:
        """Return a service in normal form.  `extenders` are the services that extend this one."""
        normalised_service = dict(shapes.mapped(service, at))
        variables = self._fill_variables(
            shapes.mapped(normalised_service.get("environment", {}), at), at
        )
        at.spend(value_steps(variables) - len(variables))  # the client's values may be long
        env_file_folder = self.folder.inner if at.is_compose else ""
        entries = (
            shapes.mapped(entry, at)
            for entry in shapes.listed(normalised_service.get("env_file", []), at)
        )
        files = [
            {**entry, "path": posixpath.join(env_file_folder, str(entry.get("path", "")))}
            for entry in entries
        ]
        labels = self._read_label_files(normalised_service.pop("label_file", []), at / "label_file")
        resolved_keys: dict[str, Json] = {
            "environment": variables,
            "env_file": files,
            "label_file": labels,
        }
        normalised_service |= {key: value for key, value in resolved_keys.items() if value}
        if not at.is_compose:
            normalised_service = self.with_files(normalised_service, at)
        if "volumes" in normalised_service:
            normalised_service["volumes"] = self._resolve_mounts(
                normalised_service["volumes"], at / "volumes"
            )
        if "build" in normalised_service:
            normalised_service["build"] = build.normal(normalised_service["build"], self.folder)
        deploy = shapes.mapped(normalised_service.get("deploy", {}), at / "deploy")
        if "restart" in normalised_service and "restart_policy" in deploy:
            (at / "restart").note(
                Severity.IGNORED, "deploy.restart_policy is given", has_remedy=False
            )
        normalised_service = _move_into_deploy(normalised_service)
        if "extends" not in normalised_service:
            return normalised_service
        extends = shapes.mapped(normalised_service.pop("extends"), at / "extends")
        return merge_service(
            self._read_base(extends, at, extenders), normalised_service, is_compose=at.is_compose
        )

    def _read_base(self, extends: Json, at: Place, extenders: Sequence[_Base]) -> dict[str, Json]:
        """Return, in normal form, the service that the service at `at` extends."""
        entry = shapes.mapped(extends, at)
        where = at / "extends"
        name = str(entry["service"])
        file = entry.get("file")
        reader = self
        document = at.document
        if file is not None:
            reader, document = self._open_extended(str(file), name, where)
        extenders = (*extenders, (at.document.name, at.service))
        if (document.name, name) in extenders:
            raise where.refusal(f"{name} extends itself, directly or indirectly")
        if len(extenders) > MAX_CHAIN:
            raise where.refusal(
                f"a chain of more than {MAX_CHAIN} services extends {name}: shorten the chain"
            )
        services = _get_services(document)
        if name not in services:
            raise where.refusal(f"{document.name} has no service {name}")
        value = services[name]
        where.spend(_BASE_STEPS + value_steps(value) + len(at.document.erased) // 16)
        for path in at.document.erased:
            # What the extending service resets or overrides is removed from its base.
            if path[:2] == at.path[:2] and len(path) > 2:
                value = erased(value, path[2:])
        base = Place(document, ("services", name))
        at.document.bases[at.service] = base
        _refuse_forbidden(document, {name: value})
        checked = SERVICE(reader._interpolated(value, base), base)  # noqa: SLF001 - its own class
        return reader._read_service(checked, base, extenders)  # noqa: SLF001 - its own class

    def _open_extended(self, path: str, name: str, at: Place) -> tuple[Reader, Document]:
        """Open another file, and return its reader and the last of its documents that has the service."""
        key = (self.folder.inner, path)
        if key not in self.extended:
            self.extended[key] = self.folder.documents(path, at)
            self.others.extend(self.extended[key])
        documents = self.extended[key]
        reader = replace(self, folder=self.folder.below(posixpath.dirname(path)))
        with_service = [document for document in documents if name in _get_services(document)]
        return reader, (with_service or documents)[-1]

    def with_files(self, service: Mapping[str, Json], at: Place) -> dict[str, Json]:
        """Merge a service's `env_file` and `label_file` into its variables and labels, which win.

        Docker's stacks do this in each file.  Compose does it after merging the files, so in that
        dialect the paths are relative to the first file's folder.
        """
        merged = dict(service)
        own_variables = section(service, "environment")
        reader = replace(self, folder=replace(self.folder, inner="")) if at.is_compose else self
        from_files = reader._read_env_files(merged.pop("env_file", []), own_variables, at)  # noqa: SLF001 - its own class
        at.spend(value_steps(from_files) - len(from_files))
        labels = section(merged, "label_file") | section(merged, "labels")
        merged.pop("label_file", None)
        for key, values in (("environment", from_files | own_variables), ("labels", labels)):
            if values:
                merged[key] = {name: values[name] for name in sorted(values)}
        return merged

    def _read_env_files(
        self, files: Json, own_variables: Mapping[str, Json], at: Place
    ) -> dict[str, Json]:
        """Read the variables of a service's env files, of which later ones win.

        In Compose's dialect, their values may refer to the service's own variables.
        """
        variables: dict[str, Json] = {}
        for entry in shapes.listed(files, at):
            visible = (variables | dict(own_variables)) if at.is_compose else {}
            visible_texts = {
                name: str(value) for name, value in visible.items() if value is not None
            }
            reader = replace(self, environment=Variables(self.environment, visible_texts.copy))
            variables.update(reader._read_variables_file(shapes.mapped(entry, at), at / "env_file"))  # noqa: SLF001 - its own class
        return variables

    def _read_label_files(self, paths: Json, at: Place) -> dict[str, Json]:
        """Read the labels of label files, which have the syntax of an `env_file`.  Later files win."""
        labels: dict[str, Json] = {}
        for path in shapes.listed(paths, at):
            labels.update(self._read_variables_file({"path": path}, at))
        return {name: value or "" for name, value in labels.items()}

    def _read_variables_file(self, entry: Mapping[str, Json], at: Place) -> dict[str, Json]:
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
        """Give each variable without a value the client's value, if there is one.

        In Docker's stacks an empty variable is filled too, but only from the client's own
        environment: a `.env` must not fill what was emptied on purpose.
        """
        values_for_empty = {} if at.is_compose else self.environment.own
        filled: dict[str, Json] = {}
        for name, value in variables.items():
            if value is None:
                filled[name] = self.environment.get(name)
            else:
                filled[name] = value or values_for_empty.get(name, "")
        return filled

    def _resolve_mounts(self, value: Json, at: Place) -> list[Json]:
        resolved: list[Json] = [
            mounts.resolved(
                shapes.mapped(mount, at / index),
                at / index,
                folder=self.folder.path,
                environment=self.environment,
            )
            for index, mount in enumerate(shapes.listed(value, at))
        ]
        return once_each(resolved, "volumes") if at.is_compose else resolved


def variables_of(text: str, known: Mapping[str, str], name: str, at: Place) -> dict[str, str]:
    """Parse a file in the syntax of a `.env`, which the Compose file names at `at`."""
    budget = at.document.budget
    if not at.is_compose:
        return parse_env_file(text, known, name=name, budget=budget)
    warn = partial(at.note, Severity.DOUBTFUL)
    return parse_as_compose(text, known, name=name, warn=warn, budget=budget)


def _move_into_deploy(service: dict[str, Json]) -> dict[str, Json]:
    """Move keys such as `scale` and `mem_limit` into `deploy`, whose own values win."""
    result = {key: value for key, value in service.items() if key not in IN_DEPLOY}
    for key, path in IN_DEPLOY.items():
        if key in service:
            value = service[key]
            for part in reversed(path):
                value = {part: value}
            result["deploy"] = merge_service({"deploy": value}, result)["deploy"]
    return result


def section(file: Mapping[str, Json], key: str) -> dict[str, Json]:
    """Return a section, such as `services` or `networks`, of a file in normal form."""
    entries = file.get(key, {})
    assert isinstance(entries, dict)  # FILE made it
    return entries


def _get_services(document: Document) -> Mapping[str, Json]:
    """Return a document's services as written, or none if `services` is not a mapping."""
    services = document.values.get("services")
    return services if isinstance(services, dict) else {}


def _refuse_forbidden(document: Document, services: Mapping[str, Json]) -> None:
    locations: list[tuple[int, Path]] = []
    for name, service in services.items():
        if not isinstance(service, dict):
            continue
        for key in service:
            if key in FORBIDDEN and document.major_version != "2":
                path = ("services", name, key)
                locations.append((document.line(path), path))
    if locations:
        raise _make_forbidden_error(document, sorted(locations))


def _make_forbidden_error(
    document: Document, locations: Sequence[tuple[int, Path]]
) -> ComposeError:
    """Return Docker's error for forbidden keys, with the place of each."""
    lines = [
        f"{key}: {FORBIDDEN[str(key)]} ({document.name}:{line}, service {service})"
        for line, (_, service, key) in locations
    ]
    _, first_path = locations[0]
    problem = "\n\n".join(["Compose file contains unsupported options:", *lines])
    return Place(document, first_path).error(problem)
