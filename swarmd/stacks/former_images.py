"""Warns when an update or a deployment returns a service with data to an earlier image.

The newer image may have migrated the data, so such an update gets the same warning as a rollback.
A second attempt at a release that was rolled back gets no warning, because its image is newer than
the running one.  This module does no I/O.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.dispatcher.control.migrations import (
    describe_migration,
    describe_service_risk,
    list_data_warnings,
    list_started_versions,
    to_warning,
)
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import is_one_off, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.migration import find_written_data
from swarmd.store.homes import homes_of
from swarmd.store.saves import advise_undo
from swarmd.store.view import View
from swarmd.store.volume_records import make_home_label


class ImageReturn(NamedTuple):
    """The warning about a return to a former image."""

    warning: str
    #: Whether the service mounts the data itself. An unattended deployment then waits for a person.
    is_risk: bool


def judge_image_return(
    view: View, service: Service | None, spec: ServiceSpec
) -> ImageReturn | None:
    """Return the warning for updating or creating the service with this spec, or None."""
    if is_one_off(spec.labels) or (service and _has_image(view.current(service), spec.image)):
        return None
    history = list(_list_history(view, service, spec))
    first_position = _find_first(history, spec.image)
    last_started = list(list_started_versions(view, service)) if service else history[-1:]
    if all(
        _find_first(history, run.spec.image, run.digest) <= first_position for run in last_started
    ):
        return None
    target = replace(
        history[first_position], spec=spec, digest=history[first_position].image_digest
    )
    if service:
        target = replace(target, service_id=service.id)
        warning = "".join(list_data_warnings(view, service, target))
        is_risk = bool(describe_service_risk(view, service, target))
    else:
        warning = _warn_of_left_data(view, history[-1], target)
        is_risk = True
    if not warning:
        return None
    text = f"{spec.name} goes back to its former image {short_image(spec.image)}, but {warning}"
    return ImageReturn(text, is_risk)


def _list_history(view: View, service: Service | None, spec: ServiceSpec) -> Iterator[StoredSpec]:
    """The service's known versions, oldest first, with those that it had under another name."""
    members = view.stack_objects(spec.labels.get(NAMESPACE_LABEL, "")).values()
    for member in sorted(members, key=lambda member: member.number):
        if (stored := member.service) and _is_same_service(stored.spec, spec):
            # A node may have reported the digest since the revision was copied.
            yield view.stored_spec(stored.service_id, stored.version) or stored
    if service:
        versions = view.specs_of(service.id)
        yield from (versions[number] for number in sorted(versions))


def _is_same_service(old: ServiceSpec, spec: ServiceSpec) -> bool:
    if old.name == spec.name:
        return True
    is_same_program = repository_of(old.image) == repository_of(spec.image)
    return is_same_program and bool(find_written_data(old, spec))


def _find_first(history: Sequence[StoredSpec], image: str, digest: str = "") -> int:
    """The position of the first version with this image; the history's length if none has it."""
    positions = (index for index, stored in enumerate(history) if _has_image(stored, image, digest))
    return next(positions, len(history))


def _has_image(stored: StoredSpec, image: str, digest: str = "") -> bool:
    """Compare by digests if both are known, and otherwise by names."""
    name, _, pinned = image.partition("@")
    if (pinned or digest) and stored.image_digest:
        return (pinned or digest) == stored.image_digest
    return name == stored.spec.image.partition("@")[0]


def _warn_of_left_data(view: View, last: StoredSpec, target: StoredSpec) -> str:
    """Return the warning about data that a removed service has left behind.

    Return "" if the service was pinned to the node with its data, and that pin is gone, as after
    `down --volumes`.
    """
    label = make_home_label(last.spec, 1)
    if is_sticky(last.spec.labels) and not (homes_of(view, label) or label in view.losses()):
        return ""
    risk = describe_migration(last, target)
    return risk and to_warning(risk, advise_undo(view, target.spec.labels[NAMESPACE_LABEL]))
