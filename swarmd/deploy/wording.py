"""Rewrites the messages about a project's plan and progress with the names of its Compose file.

For example, the service `shop_web` becomes `web`.  Commands keep the swarm's full names, and so do
the volumes in a warning, because the user has to type those.  This module does no I/O.

A `Remark` is a line that is shown in full only in verbose mode, and a `Risk` is a line that is
shown as a warning.  Any other line is always shown, so that no new warning is hidden by default.
"""

import itertools
import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from swarmd.client.digests import SAME_REASON
from swarmd.client.http import Json
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.notes import Remark, Risk
from swarmd.model import settings
from swarmd.model.deployment import rollout
from swarmd.model.deployment.project import COMPOSE, START_DEADLINE
from swarmd.model.names import BUILT, short_image
from swarmd.model.storage.folders import DATA_DIRECTORY, FILE_SUFFIX
from swarmd.model.storage.volumes import REPLICA_SUFFIX, SHARED_HOME, UNNAMED
lazy from swarmd.deploy.planner.plan import Plan

_SUBPATH = re.compile(r'"Subpath": ("(?:[^"\\]|\\.)*")')
#: The labels that `up` adds and removes by itself.
_MANAGED_LABELS = (
    *(COMPOSE, START_DEADLINE, SHARED_HOME, settings.STICKY, settings.PRE_PULL),
    *(rollout.ANSWER_CHECK, rollout.AUTO_ROLLBACK, rollout.HEALTH_WAIT),
    *(rollout.PORT_WAIT, rollout.PULL_POLICY),
)
_INTERNAL_PREFIX = "io.swarmd."
_LABELS = "deploy.labels."
_DEPENDENCY_FIELDS = {
    _LABELS + settings.DEPENDS_ON: "depends_on",
    _LABELS + settings.DEPENDS_ON_OPTIONAL: "depends_on (optional)",
}
#: These words occur in the scheduler's error, whose text is the same as Docker's.
_INSUFFICIENT_RESOURCES = "insufficient resources"
_RESERVATION_ADVICE = (
    "lower `deploy.resources.reservations` or `mem_reservation` in the files, or add a node: "
    "unlike under Compose, a reservation keeps that room free"
)
#: Matches a quotation or a command, which stay as they are, or else a word that may be the name of
#: a service or of one of its replicas.
_WORD = re.compile(
    r"""`[^`]*`|"[^"]*"|\b(?:swarmd|docker) [a-z-].*"""
    r"|(?<![^\s(,])(?<!volume )(?<!secret )(?<!network )(?P<name>[\w.-]+?)(?=(\.\d+)?\.?([\s,;)']|: |$))"
)
_ABOUT_SERVICE = re.compile(r"service (\S+): (.*)", re.DOTALL)
_SAME_REASON_WARNING = re.compile(rf"image \S+ {re.escape(SAME_REASON)}")


@dataclass(frozen=True, slots=True)
class FileNames:
    """What a project's file calls the swarm's objects."""

    stack: str
    #: The full names of the project's services.
    services: Collection[str] = ()
    #: the mounted path that each volume stands for
    paths: Mapping[str, str] = field(default_factory=dict)
    #: the `deploy.labels` that the file gives each service
    labels: Mapping[str, Collection[str]] = field(default_factory=dict)
    #: The networks, volumes, secrets and configs whose full name is written in the file.  It is
    #: None if the file is not available, and any name may then have been written in full.
    explicit: Collection[str] | None = None

    @classmethod
    def from_plan(cls, plan: Plan) -> Self:
        """Collect the names from a plan's files."""
        stack = plan.project.name
        files = plan.data.files
        labels = {
            name_in(stack, name): service.get("deploy", {}).get("labels", {})
            for name, service in files.loaded.written["services"].items()
        }
        paths = {folder.volume: folder.shown for folder in files.folders}
        services = {*plan.specs.services, *plan.specs.left_out}
        return cls(stack, services, paths, labels, plan.data.list_explicit_names())

    def shorten(self, name: str) -> str:
        """Return the name that the file uses for a service, network, secret or config."""
        if name in (self.explicit or ()) and name not in self.services:
            return name
        return self.find_upload(name) or name.removeprefix(f"{self.stack}_")

    def name_object(self, kind: str, name: str) -> str:
        """Shorten a name, unless it is of a kind that the file may have named in full."""
        has_derived_name = (
            kind == "service" or name == f"{self.stack}_default" or self.find_upload(name)
        )
        return name if self.explicit is None and not has_derived_name else self.shorten(name)

    def find_upload(self, name: str) -> str:
        """Return the name of the mounted file that this secret or config holds, or "" if none."""
        match = re.fullmatch(rf"{re.escape(self.stack)}_file\.(.+)\.[0-9a-f]{{8}}", name)
        return match[1] if match else ""

    def name_volume(self, name: str) -> str:
        """Return the source that the file gives the volume's mount.

        Without the file, only a simple path can be recovered from the volume's name.
        """
        short = name.removeprefix(f"{self.stack}_")
        has_derived_name = short.startswith((DATA_DIRECTORY, UNNAMED))
        if name in (self.explicit or ()) or (self.explicit is None and not has_derived_name):
            return name
        simple_path = re.fullmatch(
            rf"{re.escape(DATA_DIRECTORY)}([\w-]+(\.[\w-]+)*)(\.\.file)?", short
        )
        return self.paths.get(name) or (
            f"./{simple_path[1].replace('.', '/')}" if simple_path else short
        )

    def reword(self, text: str) -> str:
        """Replace the full names of services in a message by their short names."""
        return _WORD.sub(
            lambda word: self.shorten(word[0]) if word["name"] in self.services else word[0],
            text.replace(REPLICA_SUFFIX, ""),
        )

    def reword_risk(self, text: str) -> str:
        """Shorten both names in a warning that a service has run on a volume."""
        volume = rf"(?<= on ){re.escape(self.stack)}_[\w.-]+(?=,)"
        return self.reword(re.sub(volume, lambda found: self.name_volume(found[0]), text))

    def reword_step(self, text: str) -> str:
        """Reword a line of progress.

        Return "" for a line on an uploaded file that has not changed.
        """
        step = re.fullmatch(r"(\w+) (service|network|secret|config) (\S+)", text)
        if step is None:
            return self.reword(text)
        verb, kind, name = step.groups()
        if upload := self.find_upload(name):
            return f"{verb} file {upload}" if verb in ("Updating", "Deployed") else ""
        return f"{verb} {kind} {self.name_object(kind, name)}"


class WordedPlan(NamedTuple):
    """A plan in the order in which people should read it."""

    risks: list[str]
    lines: list[str]
    #: the lines that were left out
    remarks: list[str]


def word_plan(plan: Plan, warnings: Iterable[str], *, is_verbose: bool = False) -> WordedPlan:
    """Sort the plan's lines and these warnings, which include those of `plan.list_warnings`."""
    described = list(plan.list_lines())
    warnings = list(warnings)
    risks = list(
        dict.fromkeys([*warnings, *(str(text) for text in described if isinstance(text, Risk))])
    )
    lines = [line for line in described if not isinstance(line, Risk)]
    if is_verbose:
        return WordedPlan(risks, list(map(str, lines)), [])
    reword = FileNames.from_plan(plan).reword
    return WordedPlan(
        [reword(risk) for risk in _merge_images(_merge_services(risks))],
        [reword(line) for line in abridge(lines)],
        [str(text) for text in lines if isinstance(text, Remark) and not text.brief],
    )


def abridge(lines: Sequence[str]) -> Iterator[str]:
    """Replace each remark by its brief form."""
    items: dict[str, list[str]] = {}
    for line in lines:
        if isinstance(line, Remark) and line.item:
            items.setdefault(line.brief, []).append(line.item)
    for line in lines:
        if not isinstance(line, Remark):
            yield line
        elif line.brief in items:
            yield f"{line.brief}: {', '.join(items.pop(line.brief))}"
        elif line.brief and not line.item:
            yield line.brief


def _merge_services(warnings: Iterable[str]) -> Iterator[str]:
    """Merge the copies of a warning that the leader repeats for each service concerned."""
    services_by_text: dict[str, list[str]] = {}
    for warning in warnings:
        if about := _ABOUT_SERVICE.fullmatch(warning):
            service, text = about.groups()
            services_by_text.setdefault(text, []).append(service)
        else:
            services_by_text.setdefault(warning, [])
    return (
        f"{', '.join(names)}: {text}" if names else text for text, names in services_by_text.items()
    )


def _merge_images(warnings: Iterable[str]) -> Iterator[str]:
    """Merge the warnings that a registry which does not answer causes for each further image."""
    for has_same_reason, run in itertools.groupby(
        warnings, lambda text: bool(_SAME_REASON_WARNING.fullmatch(text))
    ):
        texts = list(run)
        if has_same_reason and len(texts) > 1:
            yield f"images {', '.join(text.split()[1] for text in texts)} {SAME_REASON}"
        else:
            yield from texts


def word_differences(names: FileNames, differences: Sequence[Json]) -> list[Json]:
    """Return a dry run's differences with the file's names, without what swarmd adds itself.

    If an object gets a `Summary`, the summary is shown instead of the object's fields.
    """
    shown = [difference for difference in differences if not _is_implied(names, difference)]
    if not any(difference["Action"] for difference in shown):
        shown = list(differences)
    return [_word_object(names, difference) for difference in shown]


def _is_implied(names: FileNames, difference: Json) -> bool:
    """Return whether the plan's lines or a service's differences already cover this difference."""
    is_default = (difference["Kind"], difference["Name"]) == ("network", f"{names.stack}_default")
    return is_default or difference["Kind"] == "node" or bool(names.find_upload(difference["Name"]))


def _word_object(names: FileNames, difference: Json) -> Json:
    written = names.labels.get(difference["Name"], ())
    fields = [
        _word_field(names, change)
        for change in difference["Fields"]
        if not _is_internal(change, written)
    ]
    worded = {
        **difference,
        "Name": names.name_object(difference["Kind"], difference["Name"]),
        "Fields": fields,
        "Tasks": [
            {**task, "Task": names.shorten(task["Task"]), "FullName": task["Task"]}
            for task in difference["Tasks"]
        ],
        "Reason": names.reword(difference["Reason"]),
        **(
            {"Remedy": _RESERVATION_ADVICE}
            if _INSUFFICIENT_RESOURCES in difference["Reason"]
            else {}
        ),
        "LeftVolumes": list(map(names.name_volume, difference["LeftVolumes"])),
        "IsOfProject": True,
    }
    if (difference["Kind"], difference["Action"]) == ("service", "create"):
        return worded | {"Summary": _summarize(difference), "Fields": [], "Capacity": []}
    if difference["Fields"] and not fields:
        return worded | {"Summary": "only labels that swarmd manages"}
    return worded


def _summarize(service: Json) -> str:
    def list_values(key: str) -> list[str]:
        return [change["After"] for change in service["Fields"] if change["Field"] == key]

    parts = [
        "built here" if image.startswith(BUILT) else short_image(image)
        for image in list_values("image")
    ]
    parts += [f"{count} replicas" for count in list_values("deploy.replicas")]
    parts += [f"port {port.removesuffix('/tcp')}" for port in list_values("ports")]
    if hosts := sorted({task["After"] for task in service["Tasks"] if task["After"]}):
        parts.append(f"on {', '.join(hosts)}")
    return ", ".join(parts)


def _is_internal(change: Json, written: Collection[str]) -> bool:
    label = change["Field"].removeprefix(_LABELS).removeprefix("labels.")
    if label in written:
        return False
    # `up` only adds or removes its own labels.  If a label's value changes, a Compose file sets
    # that label or once did, so the change is shown.
    is_automatic = None in (change["Before"], change["After"]) or label == SHARED_HOME
    is_record = label.startswith(_INTERNAL_PREFIX) or bool(settings.home_service(label))
    return is_record or (label in _MANAGED_LABELS and is_automatic)


def _word_field(names: FileNames, change: Json) -> Json:
    key, _, name = change["Field"].partition(".")
    values = {side: change[side] for side in ("Before", "After") if change[side]}
    if key == "volumes":
        mounts = {side: _word_mount(names, text) for side, text in values.items()}
        is_distinct = mounts.get("Before") != mounts.get("After")
        plain = {
            side: text.replace(REPLICA_SUFFIX, " of each replica") for side, text in values.items()
        }
        return change | {"Field": key} | (mounts if is_distinct else plain)
    if key == "files":
        return change | {"Field": names.name_volume(name)}
    if key in ("configs", "secrets", "networks"):
        upload = names.find_upload(name)
        shown = names.name_object(key.removesuffix("s"), name)
        return change | {"Field": f"file {upload}" if upload else f"{key}.{shown}"}
    if field_name := _DEPENDENCY_FIELDS.get(change["Field"]):
        short = {
            side: ", ".join(map(names.shorten, value.split(","))) for side, value in values.items()
        }
        return change | {"Field": field_name} | short
    tags = {side: text.partition("@")[0] for side, text in values.items()}
    if key == "image" and tags.get("Before") != tags.get("After"):
        return change | tags
    return change


def _word_mount(names: FileNames, text: str) -> str:
    source, _, rest = text.replace(REPLICA_SUFFIX, "").partition(":")
    if source.startswith(f"{names.stack}_{UNNAMED}"):
        return rest
    shown = names.name_volume(source)
    if source.startswith(f"{names.stack}_{DATA_DIRECTORY}"):
        rest, _, options = rest.partition(" {")  # swarmd, not the file, has added the options
        subpath = _SUBPATH.search(options)
        if subpath and not source.endswith(FILE_SUFFIX):
            shown += f"/{json.loads(subpath[1])}"
    return f"{shown}:{rest}"
