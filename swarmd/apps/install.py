"""Plans the installation or upgrade of an app, and exports one as a Compose project.

app = new_app(catalogue.find(source, "wordpress"), "blog", Choices(domain="blog.example.com"))
with plan_app(client, app, Request(), warn) as plan:
    ...  # show plan.outcome and plan.needs
    deployment = plan.deploy(allowed, messages)
"""

import base64
import contextlib
import re
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarmd import compose
from swarmd.apps import catalogue
from swarmd.apps.convert import Converted, convert, render, render_env
from swarmd.apps.record import RECORD_CONFIG, RECORD_LABEL, Record, list_records
from swarmd.apps.template import Template, parse
from swarmd.apps.values import is_password, name_secret
from swarmd.client.http import Client, Json
from swarmd.compose.single_host import escape_templates
from swarmd.deploy.messages import Messages
from swarmd.deploy.pipeline import ProjectPlan, Request, plan_project
from swarmd.deploy.project import Project
from swarmd.deploy.revision import Deployment, has_safeguards, terms_of
from swarmd.deploy.up import stack_services
from swarmd.errors import InvalidArgumentError, NotPermittedError, PreconditionError
from swarmd.lib.printable import one_line, quote_word
from swarmd.lib.sites import is_host

_COMPOSE_FILE = "compose.yaml"


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """What a user gives.  An upgrade keeps all that is not given again."""

    domain: str = ""
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: parameters that return to their defaults
    unset: Collection[str] = ()
    #: the text of a Compose file
    override: str | None = None
    #: whether an upgrade may generate passwords; a renamed one would lock the app out of its data
    allows_new_passwords: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class App:
    """A template with a user's choices."""

    record: Record
    project: Converted
    #: secret → the value that the user has just given
    passwords: Mapping[str, str] = field(repr=False)
    is_new: bool


def new_app(entry: catalogue.Entry, stack: str, choices: Choices) -> App:
    """Configure a template for a new stack.  Raises InvalidArgumentError."""
    if not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", stack):
        raise InvalidArgumentError(
            f'"{stack}" cannot name a stack: give --name lowercase letters, digits, - and _'
        )
    now = int(time.time())  # noqa: TID251 - a client has no Clock
    return _configure(entry, Record(stack=stack, installed_at=now), choices)


def find_record(client: Client, stack: str) -> Record:
    """Fetch the record of an installed app.  Raises InvalidArgumentError."""
    if not (records := list_records(client, stack) if stack else []):
        raise InvalidArgumentError(f"no app is installed as {stack}: `swarmd app ls` lists them")
    return records[0]


def upgraded_app(record: Record, choices: Choices, source: str = "") -> App:
    """Configure the newest version of an installed app's template."""
    entry = catalogue.find(source or record.source, record.template, refresh=True)
    app = _configure(entry, record, choices)
    added = sorted(set(app.record.secrets) - {*record.secrets, *app.passwords})
    if added and not choices.allows_new_passwords:
        raise PreconditionError(
            f"the template now generates {', '.join(added)}. If the app's data has such a password "
            "already, give it with --set NAME=VALUE; otherwise add --new-passwords"
        )
    return app


def installed_app(record: Record, choices: Choices) -> App:
    """Configure the version of the template that is installed."""
    url = record.source.partition("#")[0]
    source = f"{url}#{record.commit}" if record.commit else record.source
    entry = catalogue.find(source, record.template)
    if entry.digest != record.digest:
        raise PreconditionError(
            f"the template in {source} has changed since it was installed: upgrade the app first"
        )
    return _configure(entry, record, choices)


def _configure(entry: catalogue.Entry, old: Record, choices: Choices) -> App:
    template = parse(entry)
    _check_choices(template, old, choices)
    given = choices.settings
    hidden = {name for name, text in given.items() if text and is_password(template, name, text)}
    hidden |= {name for name in old.passwords if given.get(name)}
    kept = {name: text for name, text in old.settings.items() if name not in choices.unset}
    record = msgspec.structs.replace(
        old,
        template=entry.name,
        source=entry.source,
        commit=entry.commit,
        digest=entry.digest,
        version=entry.meta.version,
        domain=choices.domain.lower() or old.domain,
        settings={name: text for name, text in {**kept, **given}.items() if name not in hidden},
        passwords=tuple(sorted(set(old.passwords) - {*given, *choices.unset} | hidden)),
        override=old.override if choices.override is None else choices.override,
    )
    project = convert(template, record)
    for name in record.passwords:
        if name_secret(template, name) not in project.secrets:
            advice = "leave it out" if name in given else f"add --unset {quote_word(name)}"
            raise InvalidArgumentError(f"no service of {entry.name} uses {name}: {advice}")
    return App(
        record=msgspec.structs.replace(record, secrets=project.secrets),
        project=project,
        passwords={name_secret(template, name): given[name] for name in sorted(hidden)},
        is_new=not old.template,
    )


def _check_choices(template: Template, old: Record, choices: Choices) -> None:
    if choices.domain and ("*" in choices.domain or not is_host(choices.domain.lower())):
        raise InvalidArgumentError("--domain takes a host name, such as blog.example.com")
    override = old.override if choices.override is None else choices.override
    known = template.list_parameters(override).keys()
    unset = set(choices.unset) - {*old.settings, *old.passwords}
    if name := min({*choices.settings, *unset} - known, default=""):
        raise InvalidArgumentError(
            f"{template.entry.name} has no parameter {name}: `swarmd app show` lists them"
        )
    for name, text in choices.settings.items():
        if re.search("[\0\ud800-\ue001]", text):
            raise InvalidArgumentError(f"the value of {name} must be plain UTF-8 text")
        if "{{" in text and escape_templates(text) == text:
            raise InvalidArgumentError(f"a node would expand the {{{{…}}}} in {name}: remove it")
    if name := min(old.settings.keys() - {*known, *choices.unset}, default=""):
        raise InvalidArgumentError(
            f"{template.entry.name} no longer has {name}: add --unset {quote_word(name)}"
        )


class Need(NamedTuple):
    """Something that an app asks for beyond its own stack."""

    #: as for a token; empty if nothing can allow it
    grant: str
    #: with file and line
    description: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AppPlan:
    """What deploying an app would do."""

    app: App
    #: for its `describe` and `list_warnings`
    project: ProjectPlan
    #: the leader's forecast, with `Differences`
    outcome: Json
    #: without what the stack has already, and without the user's domains
    needs: Sequence[Need]

    def check(self, allowed: Collection[str]) -> None:
        """Raises NotPermittedError unless the user has allowed all needs."""
        if missing := [need for need in self.needs if not need.grant or need.grant not in allowed]:
            grants = sorted({need.grant for need in missing})
            flags = " ".join(f"--allow {quote_word(grant)}" for grant in grants)
            advice = f"That can give it control of your hosts. If you trust it, add: {flags}"
            lines = [
                f"{self.app.record.template} asks for more than a stack of its own:",
                *(f"  {need.description}" for need in missing),
                advice if all(grants) else "Replace what no app may have, with --override.",
            ]
            raise NotPermittedError("\n".join(map(one_line, lines)))

    def deploy(self, allowed: Collection[str], messages: Messages) -> Deployment:
        """Pull the images, and send the app as one revision."""
        self.check(allowed)
        record = self.app.record
        message = f"app {record.template[:64]} {record.commit[:12]}".strip()
        specs = _add_passwords(self.project.prepare(messages), self.app)
        return self.project.deploy(specs, terms_of(message, is_atomic=False, timeout=0), messages)


@dataclass(frozen=True, slots=True, kw_only=True)
class _AppProject(Project):
    """A converted project, whose errors and notes name the lines of the template."""

    original: compose.Loaded

    def load(
        self, profiles: Sequence[str] = (), named: Sequence[str] = ()
    ) -> tuple[compose.Loaded, list[Json]]:
        loaded, files = Project.load(self, profiles, named)
        return replace(loaded, documents=self.original.documents, notes=self.original.notes), files


@contextlib.contextmanager
def plan_app(
    client: Client, app: App, request: Request, warn: Callable[[str], None]
) -> Iterator[AppPlan]:
    """Plan a deployment, changing nothing.  The plan can be deployed only within the block."""
    stack, model = app.record.stack, app.project.model
    if app.is_new and stack_services(client, stack):
        raise PreconditionError(
            f"the stack {stack} exists: choose another --name, or use `swarmd app upgrade`"
        )
    if not has_safeguards(client):
        raise PreconditionError("apps need swarmd 0.4: upgrade all managers")
    for warning in app.project.warnings:
        warn(warning)
    if app.passwords and not app.is_new:
        warn("--set changes no password inside a database: that must have the new one too")
    content = msgspec.json.encode(app.record, order="deterministic").decode()
    record = {RECORD_CONFIG: {"content": content, "labels": {RECORD_LABEL: "yes"}}}
    texts = {_COMPOSE_FILE: render({**model, "configs": model["configs"] | record})}
    supplied = [f"{stack}_{name}" for name in app.passwords]
    request = replace(request, remove_orphans=True, supplied_secrets=supplied)
    with tempfile.TemporaryDirectory(prefix="swarmd-app-") as folder:
        _write_files(Path(folder), app.project.files)
        project = _AppProject(
            name=stack,
            folder=Path(folder),
            texts=texts,
            variables={},
            original=app.project.original,
        )
        plan = plan_project(client, project, request, warn)
        plan = replace(plan, specs=_add_passwords(plan.specs, app))
        outcome = plan.preview(warn).outcome(needs_of=stack)
        if outcome.get("Needs") is None:
            raise PreconditionError("the leader is too old to check an app: upgrade all managers")
        needs = dict.fromkeys(_list_needs(outcome["Needs"], plan.specs, app.record))
        yield AppPlan(app=app, project=plan, outcome=outcome, needs=list(needs))


def _list_needs(needs: Sequence[Json], specs: compose.StackSpecs, record: Record) -> Iterator[Need]:
    for need in needs:
        subject, grant = need["Object"], need["Grant"]
        kind, _, host = grant.partition("=")
        is_below = record.domain and f".{host}".endswith(f".{record.domain}") and "*" not in host
        if kind == "host" and (is_below or host in record.settings.values()):
            continue
        text = f"{subject} needs {grant}" if grant else f"{subject} may not have {need['Field']}"
        at = specs.declared.get(subject)
        yield Need(grant, str(at.error(text)) if at else text)


def _add_passwords(specs: compose.StackSpecs, app: App) -> compose.StackSpecs:
    """Give generated secrets the user's data, which thus touches no file."""
    secrets = dict(specs.secrets.specs)
    for name, text in app.passwords.items():
        full_name, data = f"{specs.stack}_{name}", base64.b64encode(text.encode()).decode()
        secrets[full_name] = {**secrets[full_name], "Data": data}
    return replace(specs, secrets=replace(specs.secrets, specs=secrets))


def export(app: App, folder: Path) -> None:
    """Write a project for `swarmd up` into a new or empty folder."""
    if folder.exists() and any(folder.iterdir()):
        raise InvalidArgumentError(f"{folder} is not empty: name a new folder")
    folder.mkdir(parents=True, exist_ok=True)
    model = app.project.model
    given = {name: {"environment": name} for name in app.passwords}
    text = render({"name": app.record.stack, **model, "secrets": model["secrets"] | given})
    _write_files(folder, {**app.project.files, _COMPOSE_FILE: text})
    if app.passwords:
        (folder / ".env").touch(0o600)
        (folder / ".env").write_bytes(render_env(app.passwords).encode())


def _write_files(folder: Path, files: Mapping[str, str]) -> None:
    """The modes reach the containers, so they must not depend on the user's umask."""
    for name, text in files.items():
        for parent in reversed(Path(name).parents[:-1]):
            (folder / parent).mkdir(exist_ok=True)
            (folder / parent).chmod(0o755)
        (folder / name).write_bytes(text.encode())
        (folder / name).chmod(0o644)
