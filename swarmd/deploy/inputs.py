"""Decides what a revision (an entry of a stack's history) stores besides the Compose files.

These *inputs* are the project's variables, its env files, and the names and modes of its mounted
files.  With them, `deploy.stored` can plan the project again without access to its folder.

As little as possible is stored, because variables often hold passwords.  A revision never stores a
secret's data, an unused variable, or a variable that only a secret or a build uses.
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

#: Matches `$NAME` and `${NAME`.  It also matches the escape `$$`, with an empty group.
_VARIABLE = re.compile(r"\$\$|\$\{?([A-Za-z_]\w*)")
_COMMENT = re.compile(r"^[ \t]*#.*\n?", re.MULTILINE)
_ASSIGNMENT = re.compile(r"^[^=:\n]+[=:]", re.MULTILINE)
_RAW_FORMAT = re.compile(r"format\W+raw")
#: Python decodes the bytes of paths and variables that are not valid UTF-8 as lone surrogates.
_SURROGATE = re.compile("[\ud800-\udfff]")


def _parse_env_file(text: str, variables: Mapping[str, str]) -> dict[str, str]:
    try:
        return parse_as_compose(text, variables, name="", warn=lambda _: None)
    except InvalidArgumentError:  # assume `format: raw`, in which values are taken literally
        return dict(re.findall(r"^[ \t]*([^#=\s]+)=(.*)", text, re.MULTILINE))


def _list_mentioned_variables(value: Json) -> Iterator[str]:
    """Yield the name of each variable that the strings in a YAML value refer to."""
    if isinstance(value, str):
        yield from (name for name in _VARIABLE.findall(value) if name)
        if value.startswith("~"):
            yield "HOME"
    elif isinstance(value, dict):
        yield from _list_mentioned_variables(list(value.values()))
    elif isinstance(value, list):
        for item in value:
            yield from _list_mentioned_variables(item)


def _list_extended_services(loaded: compose.Loaded) -> Iterator[Json]:
    """Yield the service that each service's `extends` names, or None if it extends nothing."""
    for document in loaded.documents:
        services = document.values.get("services")
        if not isinstance(services, dict):
            continue
        for service in services.values():
            if isinstance(service, dict):
                extends = service.get("extends")
                yield extends.get("service") if isinstance(extends, dict) else extends


def _list_deployed_sections(loaded: compose.Loaded) -> Iterator[Json]:
    """Yield the sections of the files as written, without builds and services of other profiles.

    Extension sections are skipped, because a YAML anchor counts only where it is used.
    """
    unused_services = set(loaded.left_out) - set(_list_extended_services(loaded))
    for document in loaded.documents:
        for key, section in document.values.items():
            if key == "services" and isinstance(section, dict):
                for name, service in section.items():
                    if isinstance(service, dict) and name not in unused_services:
                        yield {**service, "build": None}
            elif key.startswith("x-swarmd") or not key.startswith("x-"):
                yield section


def find_used_variables(loaded: compose.Loaded, env_files: Iterable[str] = ()) -> set[str]:
    """Return the names of the variables that the services, networks, volumes and configs use."""
    sections: list[Json] = [*_list_deployed_sections(loaded), *env_files]
    names = {profiles.VARIABLE, *_list_mentioned_variables(sections)}
    for service in loaded.written["services"].values():
        # An entry such as `environment: [NAME]` takes the client's value without any `$`.  We
        # recognize it by its value being the same as the client's.
        environment = service.get("environment", {})
        names.update(
            name for name, value in environment.items() if value == loaded.environment.get(name)
        )
    names.update(config.get("environment", "") for config in loaded.written["configs"].values())
    return names


def _trim_env_file(
    text: str, names_to_keep: Collection[str], variables: Mapping[str, str], *, is_raw: bool
) -> str:
    """Return an env file without its comments and unused variables, which may hold old passwords.

    If it is enough to drop the comment lines, the other lines stay as the user wrote them.
    Otherwise the file is generated anew from the values to keep.
    """
    all_values = _parse_env_file(text, variables)
    kept_values = {name: value for name, value in all_values.items() if name in names_to_keep}
    uncommented = _COMMENT.sub("", text)
    if not is_raw:  # in the raw format, a `#` within a line belongs to the value
        may_have_inline_comment = "#" in uncommented
        has_extra_assignments = len(_ASSIGNMENT.findall(uncommented)) > len(kept_values)
        if may_have_inline_comment or has_extra_assignments:
            return format_variables(kept_values)
    if _parse_env_file(uncommented, variables) != kept_values:
        return format_variables(kept_values)
    return uncommented


def _collect_env_files(plan: Plan, loaded: compose.Loaded) -> dict[str, str]:
    """Return the trimmed text of each env file, by its path relative to the project's folder."""
    project = plan.project
    names_to_keep = find_used_variables(loaded)
    for service in loaded.written["services"].values():
        # The files under `env_file` and `label_file` have supplied some of these names.
        names_to_keep.update(service.get("environment", ()), service.get("labels", ()))
    compose_texts = {file["Text"] for file in plan.files}
    uses_raw_format = any(_RAW_FORMAT.search(text) for text in compose_texts)
    # Of the files that loading has read, all but the Compose files are env files.
    texts = {os.path.relpath(path, project.folder): text for path, text in project.read.items()}
    return {
        name: _trim_env_file(
            text, names_to_keep, project.variables, is_raw=uses_raw_format and name != ".env"
        )
        for name, text in texts.items()
        if text not in compose_texts
    }


def _find_mentioned_variables(loaded: compose.Loaded) -> set[str]:
    """Return all variables that the Compose files refer to, even in builds and secrets."""
    documents: list[Json] = [dict(document.values) for document in loaded.documents]
    names = set(_list_mentioned_variables(documents))
    names.update(secret.get("environment", "") for secret in loaded.written["secrets"].values())
    return names


def _collect_inputs(plan: Plan, loaded: compose.Loaded) -> ProjectInputs:
    project = plan.project
    variables = project.variables
    env_files = _collect_env_files(plan, loaded)
    used_names = find_used_variables(loaded, env_files.values())
    # A later plan gets these values from the stored `.env` and from the project's name.  A used
    # variable is stored separately only if its value differs, as when the shell has set it.
    implied_values = _parse_env_file(env_files.get(".env", ""), variables)
    implied_values[NAME_VARIABLE] = project.name
    stored_variables = {
        name: variables[name]
        for name in sorted(used_names & variables.keys())
        if variables[name] != implied_values.get(name)
    }
    # For the other variables that are set and mentioned, only the names are stored.
    withheld_names = [
        name
        for name in sorted(_find_mentioned_variables(loaded))
        if name in variables and name not in used_names and name not in implied_values
    ]
    return ProjectInputs(
        folder=str(project.folder),
        main_files=tuple(project.texts),
        profiles=tuple(plan.request.profiles),
        variables=stored_variables,
        withheld=tuple(withheld_names),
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

    The first file carries the project's inputs, unless they come from a branch or an app.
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
    values_by_name: dict[str, set[str]] = {}
    for file in files:
        normalized_text = "\n".join(file.text.strip().splitlines())
        values_by_name.setdefault(Path(file.name).name, set()).add(normalized_text)
    if inputs := files[0].inputs:
        env_file_values = (
            _parse_env_file(text, inputs.variables) for text in inputs.env_files.values()
        )
        for variables in (inputs.variables, *env_file_values):
            for name, value in variables.items():
                values_by_name.setdefault(name, set()).add(value)
    return values_by_name


def describe_undone_edits(plan: Plan) -> str:
    """Return a clause that names the console's edits which the plan would undo, or "" if none."""
    if (inputs := plan.deployed.inputs) is None:
        return ""
    deployed_values = index_values(plan.deployed.files)
    planned_values = index_values(list_files(plan))
    # A withheld variable has no stored value to compare, so we assume that its edit is undone.
    names = [
        name
        for name in inputs.edited
        if name in inputs.withheld or deployed_values.get(name) != planned_values.get(name)
    ]
    if not names:
        return ""
    return (
        f"this replaces the console's edits of {', '.join(names)}. To keep them, first copy them "
        f"from the console's page of {plan.project.name} into your files"
    )
