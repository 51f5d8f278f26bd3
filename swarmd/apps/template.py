"""Parses a `template.toml`, and lists the template's parameters.  Pure."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Annotated, Any

import msgspec

from swarmd.apps._toml import parse_toml
from swarmd.apps.catalogue import TEMPLATE_FILE, Entry
from swarmd.apps.literals import find_replaceable
from swarmd.compose import ComposeError
from swarmd.errors import InvalidArgumentError

_Scalar = str | bool | int | float
_COMPOSE_VARIABLE = re.compile(r"\$\$|\$\{?([A-Za-z_]\w*)(?::?-([^${}\n]*)\})?", re.ASCII)
_MAX_ITEMS = 1000
_MAX_UNKNOWN_KEYS = 10
#: Dokploy gives each template this variable.
APP_NAME = "APP_NAME"


class Domain(msgspec.Struct, frozen=True, rename="camel"):
    """A route to a service."""

    service_name: str
    port: int | str
    host: str = "${domain}"
    path: str = ""
    strip_path: bool = False


class _Mount(msgspec.Struct, frozen=True, rename="camel"):
    file_path: str = ""
    content: str = ""


class _Config(msgspec.Struct, frozen=True):
    domains: Annotated[list[Domain], msgspec.Meta(max_length=_MAX_ITEMS)] = []
    mounts: Annotated[list[_Mount], msgspec.Meta(max_length=_MAX_ITEMS)] = []
    env: dict[str, _Scalar | list[object]] | list[str | dict[str, _Scalar]] = []


class _File(msgspec.Struct, frozen=True):
    variables: Annotated[dict[str, _Scalar], msgspec.Meta(max_length=_MAX_ITEMS)] = {}
    config: _Config = _Config()


@dataclass(frozen=True, slots=True, kw_only=True)
class Template:
    """A template whose texts still have their `${…}`."""

    entry: Entry
    variables: Mapping[str, str]
    #: the variables of the Compose file
    env: Mapping[str, str]
    domains: Sequence[Domain]
    #: path → content
    files: Mapping[str, str]
    #: the variables of routed services with a password that no other parameter reaches
    literals: Mapping[str, str] = field(default_factory=dict)
    #: Warnings about keys that have no effect.
    warnings: Sequence[str] = ()

    def list_parameters(self, override: str = "") -> dict[str, str]:
        """All that a user can set, with the defaults as they are written."""
        parameters = dict(self.variables)
        used = _COMPOSE_VARIABLE.findall(f"{self.entry.compose_text}\n{override}")
        for name, default in (*self.env.items(), *self.literals.items(), *used):
            if name:
                parameters.setdefault(name, default)
        return parameters

    def refuse(self, excerpt: str, problem: str) -> ComposeError:
        """Make an error for the first line that has the excerpt."""
        return _make_error(self.entry, _find_line(self.entry.template_text, excerpt), problem)


def parse(entry: Entry, *, completes_values: bool = True) -> Template:
    """Parse a template.  Raises InvalidArgumentError.  See `Record.completes_values`."""
    if entry.problem:
        raise InvalidArgumentError(entry.problem)
    text = entry.template_text
    try:
        tables = parse_toml(text)
        file = msgspec.convert(tables, _File)
    except msgspec.ValidationError as error:
        key = re.findall(r"\.(\w+)", str(error))[-1]
        raise _make_error(entry, _find_line(text, key), str(error).replace("`$.", "`")) from None
    except (ValueError, RecursionError) as error:
        position = re.search(r"at line (\d+)", str(error))
        line = int(position[1]) if position else len(text.splitlines())
        raise _make_error(entry, line, f"this is not valid TOML: {error}") from None
    env = dict(_list_env(file.config))
    if len(env) > _MAX_ITEMS:
        raise _make_error(entry, _find_line(text, "env"), f"env has over {_MAX_ITEMS} entries")
    template = Template(
        entry=entry,
        variables={name: _to_text(value) for name, value in file.variables.items()},
        env=env,
        domains=file.config.domains,
        files={mount.file_path: mount.content for mount in file.config.mounts if mount.file_path},
        warnings=tuple(_warn_of_unknown_keys(entry, tables)),
    )
    if completes_values:
        template = _complete_values(template)
    routed = {domain.service_name for domain in template.domains}
    declared = template.list_parameters()
    literals = find_replaceable(entry.compose_text, routed, template.files.values())
    return replace(
        template, literals={name: text for name, text in literals.items() if name not in declared}
    )


def _complete_values(template: Template) -> Template:
    """Supply the values that the template's author has meant, and that would be empty or public."""
    variables = dict(template.variables)
    # Dokploy always reads `${password}` as the generator, even if a variable has that name.
    if "password" in variables and "${" not in variables["password"]:
        variables["password"] = "${password}"  # noqa: S105 - a generator
    uses = _COMPOSE_VARIABLE.finditer(template.entry.compose_text)
    names_and_defaults = (use.groups() for use in uses)
    required = {name for name, default in names_and_defaults if name and default is None}
    needed = required - template.env.keys()
    added = {name: f"${{{name}}}" for name in sorted(needed & {*variables, APP_NAME})}
    return replace(template, variables=variables, env={**template.env, **added})


def _warn_of_unknown_keys(entry: Entry, tables: Mapping[str, Any]) -> Iterator[str]:
    for path in islice(dict.fromkeys(_list_unknown_keys(tables)), _MAX_UNKNOWN_KEYS):
        line = _find_line(entry.template_text, path.rpartition(".")[2])
        problem = f"{path} is no key of a template, and has no effect: check its name and its place"
        yield str(_make_error(entry, line, problem))


def _list_unknown_keys(tables: Mapping[str, Any]) -> Iterator[str]:
    config = tables.get("config", {})
    yield from (key for key in tables if key not in _File.__struct_fields__)
    # `isolated` is accepted without a warning, because every stack is isolated anyway.
    yield from (
        f"config.{key}" for key in config if key not in (*_Config.__struct_fields__, "isolated")
    )
    for domain in config.get("domains", ()):
        yield from (
            f"config.domains.{key}" for key in domain if key not in Domain.__struct_encode_fields__
        )
    mount_keys = set(_Mount.__struct_encode_fields__)
    for mount in config.get("mounts", ()):
        # Many templates describe their volumes here.  Only a mount with a path or a content, but
        # not both, is a mistake.
        if len(mount_keys & mount.keys()) == 1:
            yield from (f"config.mounts.{key}" for key in mount if key not in mount_keys)


def _list_env(config: _Config) -> Iterator[tuple[str, str]]:
    items = config.env if isinstance(config.env, list) else [config.env]
    for item in items:
        if not isinstance(item, str):
            yield from ((name, _unquote(_to_text(value))) for name, value in item.items())
        elif "=" in item and not item.lstrip().startswith("#"):
            name, _, text = item.partition("=")
            yield name.strip(), _unquote(text)


def _unquote(text: str) -> str:
    """Drop the quotes or the comment: Dokploy passes each value through a `.env` file."""
    quoted = re.fullmatch(r"""(["'])(.*)\1""", text.strip(), re.DOTALL)
    return quoted[2] if quoted else text.partition(" #")[0].strip()


def _to_text(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(_to_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _find_line(text: str, excerpt: str) -> int:
    """Search for the line, since `tomllib` keeps no positions."""
    lines = enumerate(text.split("\n"), 1)
    return next((number for number, line in lines if excerpt in line and line[:1] != "#"), 1)


def _make_error(entry: Entry, line: int, problem: str) -> ComposeError:
    return ComposeError(problem, file=f"{entry.name}/{TEMPLATE_FILE}", line=line)
