"""Decides which inputs of a project a revision keeps besides its Compose files, for `stored`.

A revision keeps no data of a secret.  Nor does it keep a variable that is unused, or that only a
secret or a build uses.
"""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from swarmd import compose
from swarmd.compose.reading import profiles
from swarmd.compose.reading.document import Json
from swarmd.compose.reading.envfile import format_variables, parse_as_compose
from swarmd.deploy.planner.plan import Plan
from swarmd.deploy.project import NAME_VARIABLE
from swarmd.errors import InvalidArgumentError
from swarmd.model.deployment.files import MountedFile, ProjectInputs, StackFile
from swarmd.model.deployment.project import Source

_VARIABLE = re.compile(r"\$\$|\$\{?([A-Za-z_]\w*)")
_COMMENT = re.compile(r"^[ \t]*#.*\n?", re.MULTILINE)
_ASSIGNMENT = re.compile(r"^[^=:\n]+[=:]", re.MULTILINE)
_RAW_FORMAT = re.compile(r"format\W+raw")
_SURROGATE = re.compile("[\ud800-\udfff]")


def _parse_env_file(text: str, known: Mapping[str, str]) -> dict[str, str]:
    try:
        return parse_as_compose(text, known, name="", warn=lambda _: None)
    except InvalidArgumentError:  # it has the format raw
        return dict(re.findall(r"^[ \t]*([^#=\s]+)=(.*)", text, re.MULTILINE))


def _list_mentioned(value: Json) -> Iterator[str]:
    if isinstance(value, str):
        yield from filter(None, _VARIABLE.findall(value))
        if value.startswith("~"):
            yield "HOME"
    elif isinstance(value, dict):
        yield from _list_mentioned(list(value.values()))
    elif isinstance(value, list):
        for item in value:
            yield from _list_mentioned(item)


def _list_extended(loaded: compose.Loaded) -> Iterator[Json]:
    for document in loaded.documents:
        if isinstance(services := document.values.get("services"), dict):
            bases = (keys.get("extends") for keys in services.values() if isinstance(keys, dict))
            yield from (base.get("service") if isinstance(base, dict) else base for base in bases)


def _list_deployed_parts(loaded: compose.Loaded) -> Iterator[Json]:
    """Yield the sections of the files as written, without builds and services of other profiles.

    Extension sections are skipped, because a YAML anchor counts only where it is used.
    """
    unused = set(loaded.left_out) - set(_list_extended(loaded))
    for document in loaded.documents:
        for key, section in document.values.items():
            if key == "services" and isinstance(section, dict):
                for name, service in section.items():
                    if isinstance(service, dict) and name not in unused:
                        yield {**service, "build": None}
            elif key.startswith("x-swarmd") or not key.startswith("x-"):
                yield section


def find_used_variables(loaded: compose.Loaded, env_files: Iterable[str] = ()) -> set[str]:
    """Return the names of the variables that the services, networks, volumes and configs use."""
    names = {profiles.VARIABLE, *_list_mentioned([*_list_deployed_parts(loaded), *env_files])}
    for service in loaded.written["services"].values():
        own = service.get("environment", {})
        names.update(name for name in own if own[name] == loaded.environment.get(name))
    return names | {config.get("environment", "") for config in loaded.written["configs"].values()}


def _trim_env_file(
    text: str, wanted: Collection[str], variables: Mapping[str, str], *, is_raw: bool
) -> str:
    """Return an env file without unused variables and comments, where old passwords tend to linger."""
    values = _parse_env_file(text, variables)
    uncommented = _COMMENT.sub("", text)
    used = {name: value for name, value in values.items() if name in wanted}
    if not is_raw and ("#" in uncommented or len(_ASSIGNMENT.findall(uncommented)) > len(used)):
        return format_variables(used)
    return (
        uncommented if _parse_env_file(uncommented, variables) == used else format_variables(used)
    )


def _collect_inputs(plan: Plan, loaded: compose.Loaded) -> ProjectInputs:
    project = plan.project
    used = find_used_variables(loaded)
    variables = project.variables
    parsed = {file["Text"] for file in plan.files}
    wanted = used.union(
        *(
            {*service.get("environment", ()), *service.get("labels", ())}
            for service in loaded.written["services"].values()
        )
    )
    read = {os.path.relpath(path, project.folder): text for path, text in project.read.items()}
    has_raw = any(map(_RAW_FORMAT.search, parsed))
    env_files = {
        name: _trim_env_file(text, wanted, variables, is_raw=has_raw and name != ".env")
        for name, text in read.items()
        if text not in parsed
    }
    used = find_used_variables(loaded, env_files.values())
    mentioned = {*_list_mentioned([dict(document.values) for document in loaded.documents])}
    mentioned |= {secret.get("environment", "") for secret in loaded.written["secrets"].values()}
    implied = {**_parse_env_file(env_files.get(".env", ""), variables), NAME_VARIABLE: project.name}
    kept = sorted(name for name in used & variables.keys() if implied.get(name) != variables[name])
    return ProjectInputs(
        folder=str(project.folder),
        main_files=tuple(project.texts),
        profiles=tuple(plan.request.profiles),
        variables={name: variables[name] for name in kept},
        withheld=tuple(sorted(mentioned & variables.keys() - used - implied.keys())),
        env_files=env_files,
        mounts={
            path: tuple(
                MountedFile(name=name, mode=mode, uid=uid, gid=gid, is_empty=not data)
                for name, data, mode, uid, gid in files
            )
            for path, files in plan.data.mounted.items()
        },
        edited=tuple(project.edited),
    )


def list_files(plan: Plan) -> list[StackFile]:
    """Return the plan's Compose files, as a revision stores them.

    The first file carries the project's inputs, unless a branch or an app keeps those.
    """
    first, *others = (StackFile(name=file["Name"], text=file["Text"]) for file in plan.files)
    if plan.loaded and plan.request.source is Source.FILES and not plan.project.is_private(".env"):
        inputs = _collect_inputs(plan, plan.loaded)
        if not _SURROGATE.search("".join(_list_texts(inputs))):  # JSON cannot carry such bytes
            first = StackFile(name=first.name, text=first.text, inputs=inputs)
    return [first, *others]


def _list_texts(inputs: ProjectInputs) -> Iterator[str]:
    yield from (inputs.folder, *inputs.variables.values(), *inputs.env_files.values())
    yield from (file.name for files in inputs.mounts.values() for file in files)


def index_values(files: Sequence[StackFile]) -> dict[str, set[str]]:
    """Map each Compose file to its text, and each variable to its values.

    The keys are the names that `ProjectInputs.edited` uses.
    """
    found: dict[str, set[str]] = {}
    for file in files:
        found.setdefault(Path(file.name).name, set()).add("\n".join(file.text.strip().splitlines()))
    if inputs := files[0].inputs:
        of_files = (_parse_env_file(text, inputs.variables) for text in inputs.env_files.values())
        for variables in (inputs.variables, *of_files):
            for name, value in variables.items():
                found.setdefault(name, set()).add(value)
    return found


def describe_undone_edits(plan: Plan) -> str:
    """Return a clause that names the console's edits which the plan would undo, or "" if none."""
    if (inputs := plan.deployed.inputs) is None:
        return ""
    old = index_values(plan.deployed.files)
    new = index_values(list_files(plan))
    names = [
        name for name in inputs.edited if name in inputs.withheld or old.get(name) != new.get(name)
    ]
    if not names:
        return ""
    return (
        f"this replaces the console's edits of {', '.join(names)}. To keep them, first copy them "
        f"from the console's page of {plan.project.name} into your files"
    )
