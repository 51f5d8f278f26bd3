"""Evaluates a template's variables and generators.  Pure.

A *generator* stands for a value that has to be made up, such as a password.  Nothing here is
random: the swarm generates the secrets, and the other values follow from the app's stored record
(see `record`).  So an upgrade arrives at the same values as the installation.
"""

import json
import re
import zlib
from collections.abc import Callable
from datetime import UTC, datetime

from swarmd.apps.literals import PASSWORD_HASH
from swarmd.apps.record import Record
from swarmd.apps.secrets import find_marked, mark
from swarmd.apps.template import APP_NAME, Template
from swarmd.compose.reading.budget import Budget
from swarmd.compose.reading.interpolate import TemplateError, substitute_as_compose
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import quote_word
from swarmd.model.generators import parse_generator

DOMAIN = "${domain}"
_REFERENCE = re.compile(r"\$\{([^${}]+)\}")
#: Dokploy's name → the swarm's generator, and Dokploy's default length
_RANDOM = {"password": ("password", 16), "base64": ("base64", 32), "hash": ("hex", 8)}
_SECRET_GENERATORS = frozenset({*_RANDOM, "uuid", "jwt"})
_URL_WITH_PASSWORD = re.compile(r"://[^\s:/]*:\S+@|https?://[^\s/]+@")
#: The parameters that an app keeps in secrets.  It errs towards more, because a secret costs little.
_PASSWORD_NAME = re.compile(
    r"passw|passphrase|secret|token|credential|(basic|digest)_?auth|(api|private|access)_?key|pwd?$"
    r"|(?<![a-z])(keys?|pass)(?![a-z])|customrequestheaders\.|pass$|key$|salt|dsn",
    re.IGNORECASE,
)
_TOKEN_LIFETIME_S = 20 * 365 * 24 * 3600
_EMAIL = "admin@example.com"
_PORTS = range(20000, 30000)
_MAX_DEPTH = 20
_MAX_SECRETS = 200
_MAX_CHARS = 4 << 20


def is_password(template: Template, name: str, value: str = "") -> bool:
    """Whether a parameter belongs in a secret, by its value, its name, its default or its uses."""
    texts = {**template.env, **template.variables}
    aliases = (key for key, text in texts.items() if text == f"${{{name}}}")
    if any(map(_PASSWORD_NAME.search, (name, *aliases))) or _URL_WITH_PASSWORD.search(value):
        return True
    if name in template.literals or PASSWORD_HASH.search(f"{value} {texts.get(name, '')}"):
        return True
    pending = [texts.get(name, "")]
    seen = set[str]()
    while pending:
        references = set(_REFERENCE.findall(pending.pop())) - seen
        seen |= references
        pending += [template.variables.get(reference, "") for reference in references]
    return any(reference.partition(":")[0] in _SECRET_GENERATORS for reference in seen)


def resolve_alias(template: Template, name: str) -> str:
    """Return the variable for which a password of `config.env` is an alias, or else `name`.

    With `DB_PASSWORD = "${db_password}"`, the first name is an alias of the second.  Setting only
    the alias would give a database another password than its clients.
    Raises InvalidArgumentError if it is not certain that the variable's other uses are meant too.
    """
    match = _REFERENCE.fullmatch(template.env.get(name, ""))
    if name in template.variables or not (match and match[1] in template.variables):
        return name
    variable = match[1]
    texts = (*template.variables.values(), *template.env.values(), *template.files.values())
    uses = [text for text in texts if "${" in text and variable in re.split(r"[${}:]", text)]
    is_shared = len(uses) > 1
    if is_shared and variable.lower() != name.lower():
        raise InvalidArgumentError(
            f"{name} repeats {variable}, which has other uses: to change them all, add --set "
            f"{quote_word(variable)}=VALUE instead. To change only this one, use --override"
        )
    return variable


def name_secret(template: Template, parameter: str) -> str:
    """Name the secret of a parameter.  Changing this would replace users' passwords."""
    return _slug(parameter if parameter in template.variables else f"env.{parameter}")


def _slug(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9_.]+", "-", text).strip("_.-")


class Values:
    """Expands texts on demand, so that an unused variable needs no value."""

    def __init__(self, template: Template, record: Record) -> None:
        self._template = template
        self._record = record
        secrets = {name: name_secret(template, name) for name in record.passwords}
        self._given = {**record.settings, **{key: mark(name) for key, name in secrets.items()}}
        #: secret → its `x-swarmd-generate`.  A given password has one too, so that it outlives `down`.
        self.generators: dict[str, object] = dict.fromkeys(secrets.values(), "password")
        self.warnings = list(template.warnings)
        self._variables: dict[str, str] = {}
        self._being_expanded: list[str] = []
        self._env = {
            key: text for key, text in self._given.items() if key not in template.variables
        }
        self._expanded_chars = 0
        self._budget = Budget()
        names = [name for name, text in template.variables.items() if text == DOMAIN]
        # `main_domain`, or else the first such variable, gets the user's domain itself.
        names.sort(key=lambda name: name != "main_domain")
        #: The other variables with `${domain}`, each of which gets a subdomain.
        self._subdomains = names[1:]

    def make_env(self) -> dict[str, str]:
        """Evaluate the variables of the Compose file.  Each may use those before it."""
        for name, text in self._template.env.items():
            if name in self._given and f"${{{name}}}" not in text:
                self._env[name] = self._given[name]
            elif name not in self._env:
                escaped = self.expand(text, f"env.{name}", lambda value: value.replace("$", "$$"))
                self._env[name] = self._substitute(escaped, name)
        return self._env

    def _substitute(self, text: str, name: str) -> str:
        """Replace the variables of Compose in the value of a parameter."""
        try:
            value, unset = substitute_as_compose(text, self._env, self._budget)
        except TemplateError as error:
            problem = f"unknown generator or missing variable in {text}: add --set {name}=VALUE"
            raise self._template.refuse(name, problem) from error
        if unset:
            problem = f"{unset[0]} is not defined, and stays empty: consider --set {name}=VALUE"
            self.warnings.append(str(self._template.refuse(name, problem)))
        return value

    def expand(self, text: str, owner: str, escape: Callable[[str], str] = str) -> str:
        """Replace each `${…}`.  New secrets are named after `owner`.

        An unknown name stays, because it may be meant for Compose or for a shell.
        """

        def replace(match: re.Match[str]) -> str:
            value = self._evaluate(match[1], owner)
            self._expanded_chars += len(value or "")
            if self._expanded_chars > _MAX_CHARS:
                raise self._template.refuse(match[0], f"values exceed {_MAX_CHARS >> 20} MiB")
            return match[0] if value is None else escape(value)

        return _REFERENCE.sub(replace, self._use_https(text))

    def _use_https(self, text: str) -> str:
        """Replace `http://` by `https://` in front of the app's domain.

        A route redirects to HTTPS, so an app that redirects back to `http://` would loop.
        """

        def replace(match: re.Match[str]) -> str:
            is_domain = self._template.variables.get(match[2], match[1]) == DOMAIN
            return f"https://{match[1]}" if is_domain else match[0]

        return re.sub(r"http://(\$\{(\w+)\})(?::80\b)?(?!:)", replace, text)

    def _evaluate(self, reference: str, owner: str) -> str | None:
        if reference in self._template.variables and reference != owner:
            return self._get_variable(reference)
        if reference == APP_NAME and APP_NAME not in self._env:
            return self._record.stack
        kind, _, argument = reference.partition(":")
        if kind.isupper() or argument[:1] in ("-", "?", "+"):  # a variable of Compose
            is_variable = owner in self._template.variables
            return self._substitute(f"${{{reference}}}", owner) if is_variable else None
        generate = self._generate_secret if kind in _SECRET_GENERATORS else self._generate_plain
        try:
            value = generate(kind, argument, owner)
        except ValueError as error:
            raise self._template.refuse(f"${{{reference}}}", f"{kind}: {error}") from error
        if value is None and owner in self._template.variables:
            problem = f"unknown variable or generator ${{{reference}}}: add --set {owner}=VALUE"
            raise self._template.refuse(f"${{{reference}}}", problem)
        return value

    def _get_variable(self, name: str) -> str:
        if name in self._given:
            return self._given[name]
        if name not in self._variables:
            if name in self._being_expanded or len(self._being_expanded) > _MAX_DEPTH:
                problem = f"{name} refers to itself, or is nested too deeply"
                raise self._template.refuse(f"${{{name}}}", f"{problem}: add --set {name}=VALUE")
            self._being_expanded.append(name)
            self._variables[name] = self.expand(self._template.variables[name], name)
            self._being_expanded.pop()
        return self._variables[name]

    def _generate_plain(self, kind: str, argument: str, owner: str) -> str | None:
        number = zlib.crc32(f"{self._record.stack}/{owner}".encode())
        if kind == "domain":
            return self._make_domain(owner)
        if kind in ("timestamp", "timestampms", "timestamps"):
            seconds = _parse_time(argument) if argument else self._record.installed_at
            return str(seconds if kind == "timestamps" else seconds * 1000)
        if kind == "email":
            name = owner.removeprefix("env.")
            is_parameter = name in self._template.variables or name in self._template.env
            advice = f": if it must, add --set {name}=ADDRESS" if is_parameter else ""
            self.warnings.append(f"{name} has {_EMAIL}, where no mail arrives{advice}")
            return _EMAIL
        return {
            "username": f"user{number:08x}",
            "randomPort": str(_PORTS[number % len(_PORTS)]),
        }.get(kind)

    def _make_domain(self, owner: str) -> str:
        if not self._record.domain:
            raise self._template.refuse(DOMAIN, "this app needs a domain: add --domain HOST")
        if owner not in self._subdomains:
            return self._record.domain
        return make_subdomain(re.sub("(?i)_domain", "", owner), self._record.domain)

    def _generate_secret(self, kind: str, argument: str, owner: str) -> str:
        if kind in _RANDOM:
            kind, length = _RANDOM[kind]
            generator = f"{kind}:{argument or length}"
        elif kind == "uuid":
            generator = kind
        elif argument.isdecimal():  # to Dokploy, `jwt:N` is no token but N random bytes
            generator = f"hex:{2 * int(argument)}"
        else:
            return mark(self._declare(owner, self._describe_token(argument, owner)))
        try:
            return mark(self._declare(owner, str(parse_generator(generator))))
        except InvalidArgumentError as error:
            raise ValueError(error) from error

    def _describe_token(self, argument: str, owner: str) -> dict[str, object]:
        key_name, _, claims_name = argument.partition(":")
        if not {key_name, claims_name} <= {"", *self._template.variables}:
            raise ValueError("its key and its claims must be the names of variables")
        key = self._get_variable(key_name) if key_name not in ("", owner) else ""
        key = key or mark(self._declare(f"{owner}.key", "hex:64"))
        key_secrets = find_marked(key)
        is_single_secret = len(key_secrets) == 1 and key == mark(key_secrets[0])
        if not is_single_secret:
            raise ValueError(f"its key {key_name} must be a generated or given password")
        text = self._get_variable(claims_name) if claims_name else "{}"
        if find_marked(text):
            raise ValueError("its claims cannot hold a password")
        now = self._record.installed_at
        claims = {"iss": "dokploy", "iat": now, "exp": now + _TOKEN_LIFETIME_S}
        try:
            claims = {**claims, **json.loads(text)}
        except TypeError, ValueError, RecursionError:
            raise ValueError(f"its claims {claims_name} must be a JSON object") from None
        return {"kind": "jwt", "key": key_secrets[0], "claims": claims}

    def _declare(self, owner: str, generator: object) -> str:
        """Add a secret, and return its name.  Further secrets of the same owner are numbered."""
        if len(self.generators) >= _MAX_SECRETS:
            raise ValueError(f"a template may have at most {_MAX_SECRETS} secrets")
        name = _slug(owner)
        number = 1
        while name in self.generators:
            number += 1
            name = f"{_slug(owner)}.{number}"
        self.generators[name] = generator
        return name


def make_subdomain(name: str, domain: str) -> str:
    """Make a host name below the domain from the name of a variable or a service."""
    return f"{re.sub('[^a-z0-9]+', '-', name.lower()).strip('-')}.{domain}"


def _parse_time(text: str) -> int:
    time = datetime.fromisoformat(text)
    return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp())
