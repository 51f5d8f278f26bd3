"""Warnings about settings that are valid, but probably do not do what the user means."""

import difflib
from collections.abc import Iterator

import msgspec

from swarmd.model import settings
from swarmd.model.containers import container_settings
from swarmd.model.networking.port_addresses import host_bindings
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.scheduling.constraints import parse
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import (
    COVERS_NONE,
    describe_unsaved_mounts,
    list_data_mounts,
)
from swarmd.model.storage.volumes import DUMP_COVERS, FAILOVER_MAX_LOSS, two_writers

_PREFIX = "swarmd."
_KNOWN_NAMES = sorted(label.removeprefix(_PREFIX) for label in settings.SETTINGS)
#: A CPU target of at least this many cores is more likely a percentage that lacks its sign.
_MANY_CORES = 20
#: A memory target of fewer bytes than this probably lacks its % sign or its unit.
_FEW_BYTES = 1 << 16


def pitfalls(spec: ServiceSpec) -> list[str]:
    """Return the warnings for a spec that has passed validation."""
    warnings = list(_warn_of_constraints(spec))
    if spec.has_settings:
        warnings = [
            *_warn_of_labels(spec),
            *_warn_of_autoscaling(spec),
            *warnings,
            *_warn_of_ports(spec),
            *_warn_of_backups(spec),
        ]
    container = spec.task_template.container_spec
    if container and container.mounts:
        warnings += two_writers(msgspec.to_builtins(spec))
    return warnings


def _warn_of_labels(spec: ServiceSpec) -> Iterator[str]:
    for label in spec.labels:
        if label.startswith(_PREFIX) and (name := label.removeprefix(_PREFIX)) not in _KNOWN_NAMES:
            similar_names = difflib.get_close_matches(name, _KNOWN_NAMES, n=1)
            advice = (
                f"did you mean {_PREFIX}{similar_names[0]}?"
                if similar_names
                else "correct or remove it"
            )
            yield f"label {label} is unknown and has no effect: {advice}"
    container = spec.task_template.container_spec
    # People put settings under `labels` in a Compose file, which makes them container labels.
    misplaced = set(container.labels if container else ()).difference(spec.labels)
    misplaced -= container_settings.SETTINGS.keys()
    if misplaced and (names := ", ".join(key for key in settings.SETTINGS if key in misplaced)):
        yield f"these labels have no effect on a container: {names}. Use --label or deploy.labels"
    if settings.rebalance_moves(spec.labels) and not spec.mode.replicated:
        yield f"label {settings.REBALANCE} affects only replicated services: remove it"
    if settings.time_limit(spec.labels) and not spec.mode.kind.is_job:
        yield f"label {settings.TIME_LIMIT} affects only jobs: use --mode replicated-job"
    if spec.labels.get(settings.ONE_SHOT) == "yes" and not spec.runs_to_completion:
        yield f"label {settings.ONE_SHOT} needs the restart condition on-failure or none: set one"


def _warn_of_backups(spec: ServiceSpec) -> Iterator[str]:
    labels = spec.labels
    if not (labels.get(settings.BACKUP) or labels.get(settings.BACKUP_COMMAND)):
        return
    if labels.get(settings.BACKUP_COMMAND) and not labels.get(settings.RESTORE_COMMAND):
        yield (
            f"swarmd can neither restore nor try the dumps of {settings.BACKUP_COMMAND} yet: add "
            f"{settings.RESTORE_COMMAND}, a command that loads a dump from its standard input"
        )
    targets = sorted(mount.target for mount in list_data_mounts(spec))
    if labels.get(settings.BACKUP_COMMAND) and targets and not labels.get(DUMP_COVERS):
        yield (
            f"swarmd cannot tell whether the dump covers all of {', '.join(targets)}, so backups "
            f"also copy the volumes' files: set {DUMP_COVERS} to the paths that hold nothing else, "
            f"or to {COVERS_NONE}"
        )
    if labels.get(settings.BACKUP) and settings.move_after(labels):
        yield (
            f"label {settings.MOVE_AFTER} does not move a service that has a backup, which waits "
            f"for a restore: add {FAILOVER_MAX_LOSS} to restore the last one automatically"
        )
    yield from describe_unsaved_mounts(spec)


def _warn_of_autoscaling(spec: ServiceSpec) -> Iterator[str]:
    labels = spec.labels
    policy = policy_of(spec)
    has_limit = labels.get(settings.MIN) or labels.get(settings.MAX)
    if has_limit and settings.AUTOSCALE not in labels and settings.TIMETABLE not in labels:
        yield f"{settings.MIN} and {settings.MAX} have no effect alone: add {settings.AUTOSCALE}"
    targets = policy.targets if policy else {}
    if (cores := targets.get("cpu", 0)) >= _MANY_CORES:
        yield f"the autoscaling target is {cores:g} cores per task: for a percentage, add %"
    if (size := targets.get("memory", _FEW_BYTES)) < _FEW_BYTES:
        yield f"the autoscaling target is {size:g} bytes per task: add % or a unit such as M"


def _warn_of_ports(spec: ServiceSpec) -> Iterator[str]:
    is_on_host = any(config.target == "host" for config in spec.task_template.networks)
    if is_on_host and (limited := host_bindings(spec)):
        yield (
            f"the address of {min(limited)} has no effect in network host, so the port may be open "
            "on all addresses: make the program listen on that address, or choose another network"
        )


def _warn_of_constraints(spec: ServiceSpec) -> Iterator[str]:
    for text in spec.constraints:
        if "||" in text and not (parsed := parse(text)).is_extended:
            yield (
                f"constraint '{text}' is one comparison with the value '{parsed.terms[0].value}', "
                "as in Swarm: for alternatives, write IS instead of ==, and !in instead of !="
            )
