"""Plans a project from the files that the swarm stored at its last deployment.

This serves a client that lacks the project's folder, and reads no file and no variable of this
machine.  Uploads, secrets, folders and builds stay as they are deployed: a placeholder stands for
their data while the project is planned.
"""

import base64
import errno
import functools
import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NoReturn

import msgspec

from swarmd import compose
from swarmd.client.http import Client
from swarmd.client.payload_refs import named
from swarmd.compose.payloads import SECTIONS, StackPayloads
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.mounts import Folder, LocalFile
from swarmd.compose.reading.envfile import EMPTIED_NOTE, parse_as_compose
from swarmd.compose.reading.interpolate import UNSET_NOTE
from swarmd.deploy.inputs import find_used_variables, index_values
from swarmd.deploy.pipeline import ProjectPlan, plan_project
from swarmd.deploy.project import NAME_VARIABLE, Project
from swarmd.deploy.request import Request
from swarmd.deploy.sources import DeployedProject
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.deployment.files import ProjectInputs, StackFile
from swarmd.model.deployment.project import Source

_PLACEHOLDER = "swarmd-keeps-the-deployed-value"
_LINE_NUMBER = re.compile(r":\d+:")
_UP_ADVICE = "run `swarmd up` in the project's folder"


class Edit(msgspec.Struct, frozen=True, kw_only=True):
    """New texts for some of a stored project's files."""

    #: The new texts of Compose files and env files, by name.
    texts: Mapping[str, str] = {}
    #: A replacement for all of `ProjectInputs.variables`, in the format of a `.env`.
    variables: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class _StoredProject(Project):
    inputs: ProjectInputs = field(repr=False)
    #: the Compose files, by the names that `load_files` gave them
    files: Mapping[str, str] = field(repr=False)

    def read_text(self, path: str) -> str:
        relative = os.path.relpath(path, self.folder)
        display_name = os.path.normpath(Path(self.inputs.main_files[0]).parent / relative)
        for text in (
            self.inputs.env_files.get(relative),
            self.files.get(display_name),
            self.files.get(path),
        ):
            if text is not None:
                return text
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), relative)

    def read_payload(self, _path: str, _kind: str, /) -> bytes:
        return _PLACEHOLDER.encode()

    def read_mount(self, path: str, _covered: Collection[str], /) -> list[LocalFile]:
        if path not in self.inputs.mounts:
            _refuse_mount(os.path.relpath(path, self.folder))
        return [
            LocalFile(
                file.name,
                b"" if file.is_empty else _PLACEHOLDER.encode(),
                file.mode,
                file.uid,
                file.gid,
            )
            for file in self.inputs.mounts[path]
        ]

    def is_file(self, path: str) -> bool:
        return any(not file.name for file in self.inputs.mounts.get(path, ()))

    def leads_out(self, _folder: str, _path: str, /) -> bool:
        return False

    def resolve_links(self, path: str, /) -> str:
        return path

    def read_folder_mode(self, _path: str, /) -> None:
        return None

    def stat_file(self, _path: str, /) -> None:
        return None

    def scan(
        self, _folder: Folder, _owner: tuple[int, int] | None, _parts: Collection[str] = (), /
    ) -> None:
        return None


def _refuse_mount(name: str) -> NoReturn:
    raise PreconditionError(
        f"this mount of {name} needs files that the swarm lacks: mount a named volume, or {_UP_ADVICE}"
    )


def _refuse(warning: str) -> NoReturn:
    raise InvalidArgumentError(warning)


def _open_project(
    stack: str, files: Sequence[StackFile], edited: Collection[str] = ()
) -> _StoredProject:
    inputs = files[0].inputs
    texts = {file.name: file.text for file in files}
    assert inputs is not None
    if not inputs.main_files or not texts.keys() >= set(inputs.main_files):
        raise PreconditionError(f"the swarm lacks some files of {stack}: {_UP_ADVICE}")
    stored_variables = {**inputs.variables, NAME_VARIABLE: stack}
    dotenv = parse_as_compose(
        inputs.env_files.get(".env", ""), stored_variables, name=".env", warn=lambda _: None
    )
    return _StoredProject(
        name=stack,
        folder=Path(inputs.folder),
        texts={name: texts[name] for name in inputs.main_files},
        variables={**dict.fromkeys(inputs.withheld, _PLACEHOLDER), **dotenv, **stored_variables},
        edited=sorted({*inputs.edited, *edited}),
        inputs=inputs,
        files=texts,
    )


def load_stored(stack: str, deployed: DeployedProject) -> compose.Loaded | None:
    """Load the deployed files, or return None if the swarm lacks their inputs.  Raises SwarmError."""
    if (inputs := deployed.inputs) is None:
        return None
    loaded, _ = _open_project(stack, deployed.files).load(inputs.profiles)
    return loaded


def _apply_edit(stack: str, files: Sequence[StackFile], edit: Edit) -> _StoredProject:
    inputs = files[0].inputs
    assert inputs is not None
    if unknown_names := edit.texts.keys() - inputs.env_files.keys() - {file.name for file in files}:
        raise InvalidArgumentError(
            f"{stack} has no file {min(unknown_names)}: to add one, {_UP_ADVICE}"
        )
    variables = inputs.variables
    if edit.variables is not None:
        variables = parse_as_compose(edit.variables, {}, name="variables", warn=_refuse)
    env_files = {name: edit.texts.get(name, text) for name, text in inputs.env_files.items()}
    inputs = msgspec.structs.replace(inputs, variables=variables, env_files=env_files)
    edited_files = [
        StackFile(name=file.name, text=edit.texts.get(file.name, file.text), inputs=inputs)
        for file in files
    ]
    old_values = index_values(files)
    new_values = index_values(edited_files)
    return _open_project(
        stack,
        edited_files,
        {
            name
            for name in {*old_values, *new_values}
            if old_values.get(name) != new_values.get(name)
        },
    )


def _check_variables(project: _StoredProject, old: compose.Loaded, new: compose.Loaded) -> None:
    """Refuse an edit that leaves a variable without a value, or sets one that nothing uses.

    The first rule keeps an empty password from being deployed.  The second exists because the swarm
    stores only the variables that are used, so the edit would be dropped silently.
    """
    old_notes = {_LINE_NUMBER.sub("", note.text) for note in old.notes}
    for note in new.notes:
        if (
            note.text.endswith((UNSET_NOTE, EMPTIED_NOTE))
            and _LINE_NUMBER.sub("", note.text) not in old_notes
        ):
            _refuse(note.text.replace(UNSET_NOTE, "is not set: add it to the variables"))
    used_variables = find_used_variables(new, project.inputs.env_files.values())
    for name in sorted(used_variables):
        if project.variables.get(name) == _PLACEHOLDER:
            _refuse(f"the swarm has not kept the value of {name}: add it to the variables")
    used_variables |= {secret.get("environment", "") for secret in new.written["secrets"].values()}
    for name in sorted(project.inputs.variables.keys() - used_variables):
        if project.variables[name] != old.environment.get(name):
            _refuse(f"no service uses {name}: add `{name}: ${{{name}}}` to the environment of one")


def _list_sources(stack: str, loaded: compose.Loaded) -> dict[tuple[str, str], str | None]:
    """Return the file or variable that supplies each secret and config, by its kind and name."""
    return {
        (kind, entry.get("name") or f"{stack}_{key}"): entry.get("file") or entry.get("environment")
        for kind, section in SECTIONS.items()
        for key, entry in loaded.model[section].items()
    }


def _keep_data(
    client: Client, changed: Collection[tuple[str, str]], specs: compose.StackSpecs
) -> compose.StackSpecs:
    """Replace the placeholders of secrets and configs by empty data, which keeps the deployed data.

    Refuse a secret or config that is not deployed, or that is in `changed`.  `changed` has the kind
    and name of each one that now comes from another file or variable.
    """

    def keep(payloads: StackPayloads) -> StackPayloads:
        encoded_placeholder = base64.b64encode(_PLACEHOLDER.encode()).decode()
        new_specs = dict(payloads.specs)
        placeholder_names = [
            name for name, spec in new_specs.items() if spec.get("Data") == encoded_placeholder
        ]
        existing = named(client, payloads.kind, placeholder_names)
        for name in placeholder_names:
            if name not in existing or (payloads.kind, name) in changed:
                raise PreconditionError(
                    f"the swarm lacks the data for {payloads.kind} {name}: {_UP_ADVICE}"
                )
            new_specs[name] = {**new_specs[name], "Data": ""}
        return replace(payloads, specs=new_specs)

    return replace(specs, secrets=keep(specs.secrets), configs=keep(specs.configs))


def plan_stored(
    client: Client, stack: str, edit: Edit, request: Request, warn: Callable[[str], None]
) -> ProjectPlan:
    """Plan the files of `request.deployed` with an edit.  Raises SwarmError."""
    deployed = request.deployed
    assert deployed is not None
    if deployed.source is not Source.FILES:
        raise PreconditionError(f"{stack} {deployed.describe_source()}: change it there")
    if (old := load_stored(stack, deployed)) is None:
        raise PreconditionError(f"the swarm lacks the variables of {stack}: {_UP_ADVICE} once")
    project = _apply_edit(stack, deployed.files, edit)
    new, _ = project.load(project.inputs.profiles)
    _check_variables(project, old, new)
    request = replace(request, no_build=True, profiles=project.inputs.profiles)
    plan = plan_project(client, project, request, warn)
    deployed_mounts = DeployedMounts(stack, plan.data.swarm)
    for item in plan.folders.items:
        if not any(plan.data.swarm.users(item.folder.volume)):
            _refuse_mount(item.folder.shown)
        for part in item.parts:
            if not deployed_mounts.has_part(item.folder.volume, part.subpath):
                _refuse_mount(item.join([part.subpath]))
    changed_sources = dict(_list_sources(stack, new).items() - _list_sources(stack, old).items())
    plan = plan.with_specs(functools.partial(_keep_data, client, changed_sources))
    files_without_lines = replace(plan.data.files, lines=())
    return replace(plan, data=replace(plan.data, files=files_without_lines))
