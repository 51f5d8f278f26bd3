"""Warns of the literal passwords of an app's routed services, and says how to replace each.  Pure.

A warning suggests `--set NAME=VALUE` only if that would work.  To find out, the template is
converted again as if the user had set that parameter, and the service must then get its secret.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from swarmd.apps.convert import Converted, convert
from swarmd.apps.literals import PASSWORD_HASH, URL_PASSWORD, is_literal_password
from swarmd.apps.record import Record
from swarmd.apps.template import Template
from swarmd.apps.values import name_secret
from swarmd.compose import ComposeError
from swarmd.lib.printable import quote_word
from swarmd.model.routing.routes import ROUTE
from swarmd.model.storage.writers import is_within

#: The most parameters that are tried one by one.  Each trial costs a conversion.
_MAX_TRIALS = 20
#: `password: x` in a file, or `--admin-password x` in a command.
_IN_FILE = re.compile(
    r"""^[ \t-]*["']?([\w.-]{1,80})["']?[ \t]*[:=][ \t]*["']?([^\s"',;#]*)""", re.MULTILINE
)
_IN_COMMAND = re.compile(r"""(?<!\S)--([\w.-]{1,80})[= ]["']?([^\s"'-][^\s"']*)""")
_COMMENT = re.compile(r"^[ \t]*(?:#|;|//).*", re.MULTILINE)

_Service = Mapping[str, Any]


class PublicPassword(NamedTuple):
    """A password of a routed service that everybody can read in the template."""

    service: str
    #: The parameter's name, or the place where the password is written.
    name: str
    #: the flag that replaces it; empty if only `--override` can
    flag: str = ""

    def describe(self) -> str:
        """Return the warning for the user."""
        remedy = (
            f"add {self.flag}"
            if self.flag
            else "replace it and each repetition in the file of --override"
        )
        return (
            f"{self.service} has a route, and {self.name} is public in the template. "
            f"Before the first start, {remedy}; later, the app's data may depend on it, so follow "
            "the app's manual"
        )


def find_public_passwords(
    template: Template, record: Record, project: Converted
) -> list[PublicPassword]:
    """List the public passwords of `project`, which is the template converted with `record`."""
    services = project.model["services"]
    routed = [
        name for name in services if ROUTE in services[name].get("deploy", {}).get("labels", ())
    ]
    if not routed:
        return []
    defaults = _list_candidates(template, record, [services[name] for name in routed])
    names = list(defaults)
    trial = _try_secrets(template, record, names) if names else project
    if trial is None:
        names = [name for name in names[:_MAX_TRIALS] if _try_secrets(template, record, [name])]
        trial = _try_secrets(template, record, names) or project
    passwords = []
    irreplaceable = _list_remaining(trial)
    for service in routed:
        secrets = trial.model["services"][service].get("secrets", ())
        for name in (name for name in names if name_secret(template, name) in secrets):
            kind = "HASH" if PASSWORD_HASH.search(defaults[name]) else "VALUE"
            flag = "" if defaults[name] in irreplaceable else f"--set {quote_word(name)}={kind}"
            passwords.append(PublicPassword(service, name, flag))
        for place, value in _list_literals(trial, trial.model["services"][service]):
            if not any(value in text for text in (record.override, *record.settings.values())):
                passwords.append(PublicPassword(service, place))
    return list(dict.fromkeys(passwords))


def _list_candidates(
    template: Template, record: Record, routed: Sequence[_Service]
) -> dict[str, str]:
    """The parameters that the user has not set, with the literal passwords that they default to."""
    variables = {key: text for service in routed for key, text in _list_variables(service)}
    candidates = {}
    for name, written in template.list_parameters(record.override).items():
        default = written or variables.get(name, "")  # the Compose file may have one of its own
        aliases = (key for key, text in template.env.items() if text == f"${{{name}}}")
        is_set = name in record.settings or name in record.passwords
        if not is_set and any(is_literal_password(key, default) for key in (name, *aliases)):
            candidates[name] = default
    return candidates


def _try_secrets(template: Template, record: Record, names: Sequence[str]) -> Converted | None:
    """Convert as if the user had set these parameters; None if one cannot be a secret."""
    try:
        return convert(
            template, msgspec.structs.replace(record, passwords=(*record.passwords, *names))
        )
    except ComposeError:
        return None


def _list_remaining(trial: Converted) -> set[str]:
    """Return the passwords that no parameter replaces.

    If a parameter has the same value as such a password, setting it would change only one of the
    copies, and so lock the app out of its database.
    """
    values = set()
    for service in trial.model["services"].values():
        values |= {value for _, value in _list_literals(trial, service)}
        values |= {
            value for _, text in _list_variables(service) for value in URL_PASSWORD.findall(text)
        }
    return values


def _list_literals(project: Converted, service: _Service) -> Iterator[tuple[str, str]]:
    """Yield where each literal password stands, and its value."""
    yield from (pair for pair in _list_variables(service) if is_literal_password(*pair))
    for key in ("entrypoint", "command"):
        words = service.get(key) or ""
        yield from _search(words if isinstance(words, str) else " ".join(words), _IN_COMMAND, key)
    for target, text in _list_files(project, service):
        yield from _search(text, _IN_FILE, target)


def _search(text: str, pattern: re.Pattern[str], place: str) -> Iterator[tuple[str, str]]:
    text = _COMMENT.sub("", text)
    for name, value in pattern.findall(text):
        if is_literal_password(name, value) and not PASSWORD_HASH.search(value):
            yield f"{name} in its {place}", value
    yield from ((f"a hash in its {place}", value) for value in PASSWORD_HASH.findall(text))


def _list_variables(service: _Service) -> list[tuple[str, str]]:
    return [(name, str(text)) for name, text in service.get("environment", {}).items()]


def _list_files(project: Converted, service: _Service) -> Iterator[tuple[str, str]]:
    """Yield the inline files that the service mounts: what to call each, and its text."""
    for mount in service.get("volumes", ()):
        source = mount.get("source", "")
        for name, text in project.files.items():
            if is_within(f"./{name}", source):
                yield f"file {mount.get('target', '')}{f'./{name}'.removeprefix(source)}", text
    for section in ("secrets", "configs"):
        for use in (use for use in service.get(section, ()) if isinstance(use, Mapping)):
            if file := project.model[section].get(use.get("source"), {}).get("file"):
                yield f"file {use.get('target') or use['source']}", project.files[file]
