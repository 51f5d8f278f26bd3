"""The leader's passes and explanations.  A pass that was given no time uses that of its view."""

from typing import Any

from swarmd.dispatcher.control import rollback
from swarmd.dispatcher.scheduler.lost_data import advise_on_old_home
from swarmd.dispatcher.scheduler.misplaced_data import advise_on_unusable, summarize_unusable
from swarmd.explain.service import Autoscaled, Failure
from swarmd.health.doctor import swarm_findings
from swarmd.health.doctor.facts import Finding
from swarmd.model.node import Node
from swarmd.model.service import Service, StoredSpec
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.data_location import locate_data
from swarmd.store.view import View

#: The length of a log subscription's queue in version 0.2.0.
QUEUE_BATCHES = 64


def digest_of(view: View, service: Service) -> str:
    """Return the image digest of the service's spec; empty until a node has reported it."""
    stored = view.stored_spec(service.id, service.spec_version)
    return stored.digest if stored else ""


def list_unusable(view: View, spec: ServiceSpec, slot: int) -> list[VolumeRecord]:
    """The records of a sticky slot whose current copy is gone, cannot be told, or was never seen."""
    return list(locate_data(view, spec, slot).unusable)


def describe_unusable(
    view: View, spec: ServiceSpec, slot: int, record: VolumeRecord, now: Timestamp | None
) -> tuple[str, str]:
    """What is wrong with one of `list_unusable`, and the remedies, the safe one first."""
    return summarize_unusable(view, record), str(advise_on_unusable(view, spec, slot, record, now))


def describe_old_home(view: View, spec: ServiceSpec, slot: int) -> str:
    """Why a sticky slot must not start, if its home has only an old copy; otherwise empty."""
    return str(advise_on_old_home(view, spec, slot) or "")


def format_confirmation(label: str, home: Node) -> str:
    """The command that lets a slot go on with whatever its home has: any new value decides."""
    value = "yes" if home.homes[label] == "anyway" else "anyway"
    return f"swarmd node update --label-add {label}={value} {home.id}"


def obstacle(view: View, service: Service) -> str:
    """Say why a service cannot go back to its previous spec; empty if it can."""
    return rollback.obstacle(view, service, _find_previous_spec(view, service))


def rolled_back(
    view: View, service: Service, now: Timestamp, message: str, *, is_manual: bool
) -> Service:
    """Return the service rolled back to its previous spec, which must exist."""
    previous = _find_previous_spec(view, service)
    assert previous is not None, service.id
    return rollback.rolled_back(view, service, previous, now, message=message, is_manual=is_manual)


def _find_previous_spec(view: View, service: Service) -> StoredSpec | None:
    version = service.previous_spec_version
    return None if version is None else view.stored_spec(service.id, version)


def is_local_volume(mount: Mount) -> bool:
    """Whether the engine's own driver keeps the mounted volume on the node's disk."""
    driver = mount.volume_options.driver_config if mount.volume_options else None
    is_local = driver is None or (driver.name in ("", "local") and not driver.options)
    return mount.type == "volume" and is_local


def make_failure(*, text: str, count: int, hostname: str) -> Failure:
    """Make a failure of the current spec, at an unknown time."""
    return Failure(text=text, count=count, hostname=hostname, time="", is_replaced=False)


def make_autoscaled(**fields: Any) -> Autoscaled:
    """Make a decision that names no bound."""
    fields.setdefault("bound", "")
    return Autoscaled(**fields)


def down(hostname: str, node_id: str, *, is_manager: bool) -> Finding:
    """Return the warning for a node that is down, without naming slots that wait for it."""
    return swarm_findings.down(hostname, node_id, (), is_manager=is_manager)
