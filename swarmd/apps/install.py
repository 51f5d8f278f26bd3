"""Plans the installation or upgrade of an app.

app = new_app(catalogue.find(source, "wordpress"), "blog", Choices(domain="blog.example.com"))
with plan_app(client, app, Request(), warn) as plan:
    ...  # show plan.outcome and plan.needs
    deployment = plan.deploy(allowed, messages)
"""

import base64
import contextlib
import copy
import re
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarmd import compose
from swarmd.apps import catalogue, losses
from swarmd.apps.convert import Converted, convert, render
from swarmd.apps.export import PROJECT_FILE, write_files
from swarmd.apps.public_passwords import find_public_passwords
from swarmd.apps.record import RECORD_CONFIG, Record, fetch_record
from swarmd.apps.template import Template, parse
from swarmd.apps.values import is_password, name_secret, resolve_alias
from swarmd.client.expiries import fetch_expiries
from swarmd.client.http import Client, Json
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.dialects.single_host import escape_templates
from swarmd.deploy.facts import look_at
from swarmd.deploy.messages import Messages
from swarmd.deploy.pipeline import ProjectPlan, plan_project
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.deploy.revision import Deployment, terms_of
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.errors import InvalidArgumentError, NotPermittedError, PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import one_line, quote_word
from swarmd.lib.sites import is_host
from swarmd.model.deployment.project import Source
from swarmd.model.names import APP_RECORD_LABEL
from swarmd.model.need_words import describe_need
from swarmd.model.settings import OPERATOR_SETTINGS, SHARE_IMAGE, shares_image
from swarmd.model.storage.volumes import Spec

#: These grants give no access to a host: only its time zone, and devices that each container has
#: anyway.
_HARMLESS_GRANTS = frozenset(
    f"bind={path}:ro" for path in ("/etc/localtime", "/etc/timezone", "/dev/random", "/dev/urandom")
)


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
    #: whether it may leave data behind
    abandons_data: bool = False
    #: whether it may undo what users have changed in the services
    discards_changes: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class App:
    """A template with a user's choices."""

    entry: catalogue.Entry
    choices: Choices
    record: Record
    project: Converted
    #: secret → the value that the user has just given
    passwords: Mapping[str, str] = field(repr=False)
    is_new: bool


def new_app(entry: catalogue.Entry, stack: str, choices: Choices, old: Record | None = None) -> App:
    """Configure a template for a new stack, or a removed one.  Raises InvalidArgumentError."""
    if not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", stack):
        raise InvalidArgumentError(
            f'"{stack}" cannot name a stack: give --name lowercase letters, digits, - and _'
        )
    if old and old.template == entry.name:
        return replace(_configure(entry, old, choices), is_new=True)
    now = int(time.time())  # noqa: TID251 - a client has no Clock
    return _configure(entry, Record(stack=stack, installed_at=now, completes_values=True), choices)


def find_record(client: Client, stack: str) -> Record:
    """Fetch the record of an installed app.  Raises InvalidArgumentError."""
    if not (record := fetch_record(client, stack)):
        raise InvalidArgumentError(f"no app is installed as {stack}").with_steps(
            NextStep("list the apps", ("swarmd", "app", "ls"))
        )
    return record


def upgraded_app(record: Record, choices: Choices, source: str) -> App:
    """Configure the newest version of an installed app's template."""
    return _configure(catalogue.find(source, record.template, refresh=True), record, choices)


def installed_app(record: Record, choices: Choices, source: str) -> App:
    """Configure the version of the template that is installed."""
    if record.commit:
        source = f"{source.partition('#')[0]}#{record.commit}"
    entry = catalogue.find(source, record.template)
    if entry.digest != record.digest:
        raise PreconditionError(
            f"the template in {source} has changed since it was installed: upgrade the app first"
        )
    return _configure(entry, record, choices)


def _configure(entry: catalogue.Entry, old: Record, choices: Choices) -> App:
    template = parse(entry, completes_values=old.completes_values)
    _check_choices(template, old, choices)
    choices = _resolve_aliases(template, old, choices)
    given = choices.settings
    # A given password goes into a secret.  The record has only its name.
    given_passwords = {
        name for name, text in given.items() if text and is_password(template, name, text)
    }
    given_passwords |= {name for name in old.passwords if given.get(name)}
    kept_passwords = set(old.passwords) - {*given, *choices.unset}
    kept_settings = {name: text for name, text in old.settings.items() if name not in choices.unset}
    settings = {**kept_settings, **given}
    record = msgspec.structs.replace(
        old,
        template=entry.name,
        source=entry.source,
        commit=entry.commit,
        digest=entry.digest,
        version=entry.meta.version,
        domain=choices.domain.lower() or old.domain,
        settings={name: text for name, text in settings.items() if name not in given_passwords},
        passwords=tuple(sorted(kept_passwords | given_passwords)),
        override=old.override if choices.override is None else choices.override,
    )
    project = convert(template, record)
    public_passwords = find_public_passwords(template, record, project)
    project = replace(
        project, warnings=[*project.warnings, *(item.describe() for item in public_passwords)]
    )
    for name in record.passwords:
        if name_secret(template, name) not in project.secrets:
            advice = "leave it out" if name in given else f"add --unset {quote_word(name)}"
            if flags := " ".join(
                dict.fromkeys(item.flag for item in public_passwords if item.flag)
            ):
                advice += f". To replace its public passwords, add {flags}"
            raise InvalidArgumentError(f"no service of {entry.name} uses {name}: {advice}")
    labels = {
        name: tuple(sorted(service.get("deploy", {}).get("labels", ())))
        for name, service in project.model["services"].items()
    }
    return App(
        entry=entry,
        choices=choices,
        record=msgspec.structs.replace(record, secrets=project.secrets, labels=labels),
        project=project,
        passwords={name_secret(template, name): given[name] for name in sorted(given_passwords)},
        is_new=not old.template,
    )


def _resolve_aliases(template: Template, old: Record, choices: Choices) -> Choices:
    """Rename each password that was given under an alias to the variable that the alias repeats.

    All services then get the same password.  See `resolve_alias`.
    """
    settings: dict[str, str] = {}
    unset = set(choices.unset)
    for name, text in choices.settings.items():
        is_alias = text and name not in old.passwords and is_password(template, name)
        variable = resolve_alias(template, name) if is_alias else name
        if settings.setdefault(variable, text) != text:
            raise InvalidArgumentError(f"{variable} is set under two names: leave one of them out")
        if name != variable and name in old.settings:
            unset.add(name)  # an earlier value of the alias would override the variable
    return replace(choices, settings=settings, unset=unset)


def _check_choices(template: Template, old: Record, choices: Choices) -> None:
    if choices.domain and ("*" in choices.domain or not is_host(choices.domain.lower())):
        raise InvalidArgumentError("--domain takes a host name, such as blog.example.com")
    override = old.override if choices.override is None else choices.override
    parameters = template.list_parameters(override).keys()
    unset = set(choices.unset) - {*old.settings, *old.passwords}
    unknown_names = {*choices.settings, *unset} - parameters
    if name := min(unknown_names, default=""):
        raise InvalidArgumentError(
            f"{template.entry.name} has no parameter {name}: `swarmd app show` lists them"
        )
    for name, text in choices.settings.items():
        if re.search("[\0\ud800-\ue001]", text):
            raise InvalidArgumentError(f"the value of {name} must be plain UTF-8 text")
        if "{{" in text and escape_templates(text) == text:
            raise InvalidArgumentError(f"a node would expand the {{{{…}}}} in {name}: remove it")
    obsolete_names = old.settings.keys() - {*parameters, *choices.unset}
    if name := min(obsolete_names, default=""):
        raise InvalidArgumentError(
            f"{template.entry.name} no longer has {name}: add --unset {quote_word(name)}"
        )


def keep_settings(app: App, old: Record, deployed: Mapping[str, Spec]) -> App:
    """Add the settings, such as backups, that the deployed services have and no file has set."""
    model = copy.deepcopy(app.project.model)
    for name, service in model["services"].items():
        for label, text in deployed.get(name_in(old.stack, name), {}).get("Labels", {}).items():
            if label.startswith(OPERATOR_SETTINGS) and label not in old.labels.get(name, ()):
                service.setdefault("deploy", {}).setdefault("labels", {}).setdefault(label, text)
    return replace(app, project=replace(app.project, model=model))


class Need(NamedTuple):
    """Something that an app asks for beyond its own stack."""

    #: The grant that allows it, as for a token, or empty if nothing can allow it.
    grant: str
    #: The description, with the template's file and line.
    description: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AppPlan:
    """What deploying an app would do."""

    app: App
    #: The project's plan, which provides `describe` and `list_warnings`.
    project: ProjectPlan
    #: the leader's forecast, with `Differences`
    outcome: Json
    #: The needs, except those that the stack has already and the user's own domains.
    needs: Sequence[Need]
    #: The lines of a refusal, for what the deployment would lose without the user's consent.
    objections: Sequence[str]

    def check(self, allowed: Collection[str]) -> None:
        """Raises SwarmError unless the user has agreed to all losses and needs."""
        if self.objections:
            raise PreconditionError("\n".join(map(one_line, self.objections)))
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

    def deploy(
        self,
        allowed: Collection[str],
        messages: Messages,
        wait: Callable[[Deployment, PendingCopies], None] | None = None,
    ) -> Deployment:
        """Pull the images, and send the app as one revision.  See `ProjectPlan.apply`."""
        self.check(allowed)
        record = self.app.record
        message = f"{losses.MESSAGE_PREFIX}{record.template[:64]} {record.commit[:12]}".strip()
        terms = terms_of(message, is_atomic=False, timeout=0)
        return self.project.apply(terms, messages, wait=wait)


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
    stack = app.record.stack
    deployed = look_at(client, stack).services
    old = fetch_record(client, stack)
    _check_stack(client, app, old, is_deployed=bool(deployed))
    if old and app.is_new:
        warn(f"{stack} was installed before, and keeps the parameters that you do not give again")
        app = _configure(app.entry, old, app.choices)
    if old:
        _check_passwords(app, old, warn)
        app = keep_settings(app, old, deployed)
    for warning in app.project.warnings:
        warn(warning)
    model = app.project.model
    record = {RECORD_CONFIG: {"content": "{}", "labels": {APP_RECORD_LABEL: "yes"}}}
    texts = {PROJECT_FILE: render({**model, "configs": model["configs"] | record})}
    supplied = [f"{stack}_{name}" for name in app.passwords]
    request = replace(request, remove_orphans=True, supplied_secrets=supplied, source=Source.APP)
    with tempfile.TemporaryDirectory(prefix="swarmd-app-") as folder:
        write_files(Path(folder), app.project.files)
        project = _AppProject(
            name=stack,
            folder=Path(folder),
            texts=texts,
            variables={},
            original=app.project.original,
        )
        plan = plan_project(client, project, request, warn)
        plan = plan.with_specs(lambda specs: _complete_specs(specs, app))
        outcome = plan.preview(warn).outcome(needs_of=stack)
        yield AppPlan(
            app=app,
            project=plan,
            outcome=outcome,
            needs=list(dict.fromkeys(_list_needs(outcome["Needs"], plan, app.choices))),
            objections=list(_list_objections(plan, outcome, old, app.choices)) if old else [],
        )


def _check_stack(client: Client, app: App, old: Record | None, *, is_deployed: bool) -> None:
    stack = app.record.stack
    if app.is_new and is_deployed:
        steps = [NextStep("choose another --name")]
        if old:
            steps.append(NextStep("upgrade that app", ("swarmd", "app", "upgrade", stack)))
        raise PreconditionError(f"the stack {stack} exists").with_steps(*steps)
    if old and old.template != app.record.template:
        raise PreconditionError(f"{stack} has the data of another app: choose another --name")
    if stack in fetch_expiries(client):
        raise PreconditionError(f"the stack {stack} has a TTL, and an app cannot").with_steps(
            NextStep("choose another --name"),
            NextStep(
                "make it permanent",
                ("swarmd", "stack", "ttl", stack, "none"),
                "its data is no longer deleted",
            ),
        )


def _check_passwords(app: App, old: Record, warn: Callable[[str], None]) -> None:
    added = sorted(set(app.record.secrets) - {*old.secrets, *app.passwords})
    if added and not app.choices.allows_new_passwords:
        raise PreconditionError(
            f"the template now generates {', '.join(added)}. If the app's data has such a password "
            "already, give it with --set NAME=VALUE; otherwise add --new-passwords"
        )
    for name in sorted(set(old.passwords) & set(app.choices.unset)):
        warn(f"--unset generates no new password: to replace that of {name}, use --set")
    if app.passwords:
        warn("--set changes no password inside a database: that must have the new one too")


def _list_objections(
    plan: ProjectPlan, outcome: Json, old: Record, choices: Choices
) -> Iterator[str]:
    deployed = plan.data.swarm.services
    before = {**old.mounts, **losses.list_data_mounts(deployed)}
    after = losses.list_data_mounts(plan.specs.services)
    abandoned = list(losses.describe_abandoned_data(old.stack, before, after))
    if abandoned and not choices.abandons_data:
        yield "The app would start without some of its data:"
        yield from (f"  {line}" for line in abandoned)
        yield "Mount that with --override. To leave it unused on its node, add --abandon-data."
    if choices.discards_changes or not deployed:
        return
    undone = list(losses.describe_undone_changes(plan.client, old.stack, outcome["Differences"]))
    undone += [
        f"{name}: {label} is {text}, and the service is removed"
        for name in sorted(deployed.keys() - after.keys())
        for label, text in deployed[name]["Labels"].items()
        if label.startswith(OPERATOR_SETTINGS)
    ]
    if undone:
        yield "The upgrade would undo these changes to the app:"
        yield from (f"  {line}" for line in undone)
        yield "Write them into the file of --override. To give them up, add --discard-changes."


def _list_needs(needs: Sequence[Json], plan: ProjectPlan, choices: Choices) -> Iterator[Need]:
    """Yield the needs that the user has to allow.

    A host name needs no permission if the user has given it to this very command.  The names in the
    stored record do not count, because anyone who may deploy the stack can change the record.

    A service whose image came from a take-over, and was copied between nodes before `down`, needs
    no new permission to have it copied again.
    """
    former = plan.data.swarm.former
    inherited = {
        (f"service {name}", f"label={SHARE_IMAGE}")
        for name, spec in former.items()
        if shares_image(spec["Labels"])
    }
    domain = choices.domain.lower()
    for need in needs:
        subject = need["Object"]
        grant = need["Grant"]
        kind, _, host = grant.partition("=")
        is_in_domain = domain and f".{host}".endswith(f".{domain}") and "*" not in host
        is_chosen = kind == "host" and (is_in_domain or host in choices.settings.values())
        if is_chosen or grant in _HARMLESS_GRANTS or (subject, grant) in inherited:
            continue
        words = describe_need(need["Field"], grant)
        text = f"{subject} needs {grant}" if grant else f"{subject} may not have {words}"
        at = plan.specs.declared.get(subject)
        yield Need(grant, str(at.error(text)) if at else text)


def _complete_specs(specs: compose.StackSpecs, app: App) -> compose.StackSpecs:
    """Add the options that a Compose file cannot express, the record, and the user's passwords.

    The passwords are added only here, so that they are never written to a file.
    """

    def add_data(
        payloads: compose.StackPayloads, texts: Mapping[str, str]
    ) -> compose.StackPayloads:
        filled = dict(payloads.specs)
        for name, text in texts.items():
            full_name = f"{specs.stack}_{name}"
            data = base64.b64encode(text.encode()).decode()
            filled[full_name] = {**filled[full_name], "Data": data}
        return replace(payloads, specs=filled)

    services = copy.deepcopy(specs.services)
    for spec in services.values():
        for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
            if mount.get("Type") == "bind" and mount.get("ReadOnly"):
                # Old engines and kernels would leave the mounts below it writable.
                mount.setdefault("BindOptions", {})["NonRecursive"] = True
    record = msgspec.structs.replace(app.record, mounts=losses.list_data_mounts(services))
    content = msgspec.json.encode(record, order="deterministic").decode()
    return replace(
        specs,
        services=services,
        secrets=add_data(specs.secrets, app.passwords),
        configs=add_data(specs.configs, {RECORD_CONFIG: content}),
    )
