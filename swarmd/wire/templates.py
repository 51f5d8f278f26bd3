"""Templates in specs, and in the payloads of secrets and configs: Go's text/template.

A container's hostname, environment values, mounts, volume labels and volume driver options may name
facts of the task: `{{.Service.Name}}`, `{{index .Service.Labels "zone"}}`, `{{join "-" .Service.Name
.Task.Slot}}`.  A payload whose driver is `golang` may also name what else the task is given:
`{{secret "target"}}`, `{{config "target"}}`, `{{env "NAME"}}`.  A variable may name a secret, too.

A template's work is limited, because leaders and agents execute templates between other work.  All
texts of a spec together end within some ten milliseconds, and a payload within a second.

Source: swarmkit template/context.go and template/expand.go; option missingkey=error.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from swarmd.errors import InvalidArgumentError
from swarmd.lib import gotemplate
from swarmd.lib.gotemplate.errors import CallError
from swarmd.lib.gotemplate.limits import Budget, Limits
from swarmd.lib.gotemplate.literals import from_utf8
from swarmd.lib.gotemplate.template import Template, parse
from swarmd.lib.gotemplate.values import Function, Struct
from swarmd.lib.gotemplate.verbs import printed
from swarmd.model.containers.template_calls import calls

#: The name that Docker gives every template in its error messages.
_NAME = "expansion"
#: The limits for all templates of a spec together.
OF_SPEC = Limits(steps=10_000, characters=250_000)
#: The limits for a hostname are lower, because the leader expands it for each task.
OF_HOSTNAME = Limits(steps=200, characters=4096)
#: The steps that each template is charged at its start, so that many short ones are limited too.
_START_STEPS = 10
_PAYLOAD_LIMITS = Limits(steps=200_000, characters=16_000_000)
#: Linux allows 128 KiB for a name and its value.
_MAX_VARIABLE_BYTES = 100_000
#: Matches NUL, and the replacement character for bytes that are not UTF-8.
_NO_TEXT = re.compile("[\0\ufffd]")
_UNFIT = "the secret does not fit into a variable"
#: Matches the errors that only a node can find, because they depend on a secret's value.  These
#: errors quote no value.
_TOO_LARGE = re.compile(rf".*: ((?:{_UNFIT}|the templates take more than)[^\"]{{,200}})", re.DOTALL)
_QUOTED_VALUE = re.compile(r'(expanding (?:env|map entry) "[^="]*)"?=.*', re.DOTALL)


class TemplateError(InvalidArgumentError):
    """A template cannot be parsed, or refers to something that does not exist."""


@dataclass(frozen=True)
class Payload:
    """The result of a secret's or config's template."""

    data: bytes
    #: True if the template names a secret.  A config is then kept where secrets are.
    is_sensitive: bool


def context(
    service: Mapping[str, object],
    node: Mapping[str, object],
    platform: Mapping[str, object],
    task: Mapping[str, object],
) -> Struct:
    """Return the values available to templates, with the Go type names that Docker's errors show."""
    node_type = "struct { ID string; Hostname string; Platform template.Platform }"
    return Struct(
        "*template.Context",
        {
            "Service": Struct(
                "struct { ID string; Name string; Labels map[string]string }", service
            ),
            "Node": Struct(node_type, {**node, "Platform": Struct("template.Platform", platform)}),
            "Task": Struct("struct { ID string; Name string; Slot string }", task),
        },
    )


class Expander:
    """Replaces the templates in the texts of one spec, within one budget for all of them."""

    def __init__(self, fields: Struct, limits: Limits = OF_SPEC) -> None:
        self.fields = fields
        self._limits = limits
        self._budget = Budget(limits)

    def expand(self, text: str, secrets: Mapping[str, bytes] | None = None) -> str:
        """Return the text with its templates expanded.

        `secrets` holds, by target, the secrets that the text may name.  With None, it may name
        none.  Raises TemplateError in Docker's words, which show nothing of a secret.
        """
        if "{{" not in text:
            return text
        references = _References(text, secrets or {}, {}, ())
        functions = dict(_SPEC_FUNCTIONS)
        if secrets is not None:
            functions["secret"] = Function(references.secret_line, ("string",))
        try:
            self._budget.step(_START_STEPS)
            self._budget.spend(len(text))
            expanded = parse(
                text, name=_NAME, functions=functions, needs_keys=True, budget=self._budget
            ).render(self.fields)
        except (CallError, gotemplate.errors.TemplateError) as error:
            problem = error.without_data if references.is_sensitive else str(error)
        else:
            return _as_variable(expanded) if references.is_sensitive else expanded
        if self._budget.is_exceeded:
            steps = self._limits.steps
            characters = self._limits.characters
            problem = (
                f"the templates take more than {steps} steps or {characters} characters together: "
                "use fewer or shorter ones"
            )
        # This is raised outside `except`, so that it has no chained exception that a log could
        # print.
        raise TemplateError(problem)


def _as_variable(value: str) -> str:
    """Return the value if it fits into an environment variable, or else raise TemplateError.

    The engine would refuse such a value with an error that quotes it.
    """
    if _NO_TEXT.search(value) or len(value.encode()) > _MAX_VARIABLE_BYTES:
        raise TemplateError(
            f"{_UNFIT}: it must be UTF-8 text of at most {_MAX_VARIABLE_BYTES} bytes. Read it "
            "from its file instead"
        )
    return value


def expand_payload(
    text: bytes,
    of: Struct,
    secrets: Mapping[str, bytes],
    configs: Mapping[str, bytes],
    env: Sequence[str],
    *,
    is_secret: bool,
) -> Payload:
    """Return a payload with its templates expanded.

    `of` holds the task's fields.  `secrets` and `configs` are the task's own, by the names of their
    target files, and are not expanded themselves.  `env` has the spec's `NAME=value` entries.
    `is_secret` says that `text` is a secret.

    Raises TemplateError if the template cannot be parsed or executed, or names something that the
    task is not given.  The error shows neither a secret's content nor what a template made of it.
    """
    references = _References(from_utf8(text), secrets, configs, env)
    try:
        template = _parse_template(text, {**_JOIN, **references.functions()}, _PAYLOAD_LIMITS)
        data = template.render_bytes(Struct("*template.PayloadContext", of))
    except gotemplate.errors.TemplateError as error:
        problem = references.describe_error(error, is_secret=is_secret)
    else:
        return Payload(data, references.is_sensitive)
    # This is raised outside `except`, so that it has no chained exception that a log could print.
    raise TemplateError(problem)


def check_payload(text: bytes, *, is_secret: bool) -> None:
    """Raise TemplateError for a payload that cannot be parsed: no task could ever get it."""
    references = _References(from_utf8(text), {}, {}, ())
    try:
        _parse_template(text, {**_JOIN, **references.functions()}, _PAYLOAD_LIMITS)
    except gotemplate.errors.TemplateError as error:
        problem = references.describe_error(error, is_secret=is_secret)
    else:
        return
    # This is raised outside `except`, so that it has no chained exception that a log could print.
    raise TemplateError(problem)


def _parse_template(
    text: str | bytes, functions: Mapping[str, Function], limits: Limits
) -> Template:
    return parse(text, name=_NAME, functions=functions, needs_keys=True, limits=limits)


def _join(*values: object) -> str:
    if not values:
        raise CallError("a separator is missing")
    separator, *texts = map(printed, values)
    return separator.join(texts)


def _ordinal(*values: object) -> str:
    """Return the slot counted from 0, as a StatefulSet counts its pods."""
    slot = " ".join(map(printed, values))
    if not (slot.isdecimal() and len(slot) < 20):
        raise CallError("it takes the .Task.Slot of a replicated service")
    return str(int(slot) - 1)


_JOIN: Mapping[str, Function] = frozendict({"join": Function(_join, (), "any")})
_SPEC_FUNCTIONS = frozendict({**_JOIN, "ordinal": Function(_ordinal, (), "any")})


class _References:
    """Provides the functions that read secrets, configs and variables, and records their use."""

    def __init__(
        self,
        source: str,
        secrets: Mapping[str, bytes],
        configs: Mapping[str, bytes],
        env: Sequence[str],
    ) -> None:
        self.is_sensitive = False
        self._source = source
        self._secrets = secrets
        self._configs = configs
        self._env = env
        self._missing_target_error = ""

    def functions(self) -> Mapping[str, Function]:
        """Return the functions `secret`, `config` and `env`."""
        parameter_types = ("string",)
        return {
            "secret": Function(self._secret, parameter_types),
            "config": Function(self._config, parameter_types),
            "env": Function(self._variable, parameter_types),
        }

    def describe_error(self, error: gotemplate.errors.TemplateError, *, is_secret: bool) -> str:
        """Return the error's message without anything that could reveal a secret."""
        if is_secret:
            generic_message = "the template in this secret fails here; its text is not shown"
            return f"template: {error.place}: {self._missing_target_error or generic_message}"
        return error.without_data if self.is_sensitive else str(error)

    def secret_line(self, target: str) -> str:
        """Return a secret without the byte order mark and the final line ends, which editors add."""
        return self._secret(target).removeprefix("\ufeff").rstrip("\r\n")

    def _secret(self, target: str) -> str:
        data = self._look_up("secret", target, self._secrets)
        self.is_sensitive = True
        return data

    def _config(self, target: str) -> str:
        return self._look_up("config", target, self._configs)

    def _look_up(self, kind: str, target: str, data_by_target: Mapping[str, bytes]) -> str:
        if target in data_by_target:
            return from_utf8(data_by_target[target])
        # The error may show a name only if the template spells it out.  A computed name may have
        # been made from a secret.
        if f'"{target}"' in self._source or f"`{target}`" in self._source:
            self._missing_target_error = f"{kind} target {target} not found"
            raise CallError(self._missing_target_error)
        raise CallError(f"{kind} target ", target, " not found")

    def _variable(self, name: str) -> str:
        """Return the variable's unexpanded value in the spec, or "" if there is none."""
        entries = (entry.partition("=") for entry in self._env)
        text = next((value for key, equals, value in entries if equals and key == name), "")
        if calls("secret", text):
            raise CallError("variable ", name, " comes from a secret: use the function secret here")
        return text


def without_values(message: str) -> str:
    """Return an error about a variable's or option's template without the value that it quotes.

    Docker's wording quotes the value, which may be a password.  A stored error is also shown to
    users who may not see the spec.
    """
    too_large = _TOO_LARGE.fullmatch(message)
    why = too_large[1] if too_large else "its value is not a valid template"
    return _QUOTED_VALUE.sub(lambda match: f'{match[1]}": {why}', message)
