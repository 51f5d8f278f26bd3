"""The volumes of a spec, the settings for their data, and warnings about uses that lose data.

A *slot* is one replica of a service.  A *sticky* slot stays on the node with its data, its *home*.
This module reads specs as Docker's JSON, because the command line checks stack files with it.
"""

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from swarmd.model.setting_types import COMMA_LIST, DURATION, TEXT, Setting

#: The names that the engine accepts for a local volume.
VOLUME_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{1,200}")

type Spec = Mapping[str, Any]

STICKY = "swarmd.sticky"
SHARED_HOME = "swarmd.shared-home"
DUMP_COVERS = "swarmd.dump-covers"
FAILOVER_MAX_LOSS = "swarmd.failover-max-loss"
MIRROR = "swarmd.mirror"
TWO_WRITERS = "swarmd.two-writers"
#: Marks the services of a stack that `swarmd protect` covers; see `protection`.
PROTECTED = "io.swarmd.protected"
#: Marks a service that is sticky although its stack file does not say so.  It has its home from
#: the take-over of a Docker swarm, or from `swarmd up`.  A deployment keeps the label.
KEPT_HOME = "io.swarmd.kept-home"
#: The suffix of a volume that each replica has for itself.  The first replica gets the plain name.
REPLICA_SUFFIX = '{{if ne .Task.Slot "1"}}..{{.Task.Slot}}{{end}}'
#: The prefix, after the stack's name, of the names that `swarmd up` gives anonymous volumes.
UNNAMED = "at."
#: How a refusal begins if the swarm has no repository.  The command line looks for these words.
NO_PLACE_FOR_BACKUPS = "the swarm has no place for backups"
_SHARED_HELP = "Keep all tasks at the home of this service's slot 1, and move them with it"
_COVERS_HELP = (
    "Mount targets whose data is all in the dump, or none; other volumes are saved as files"
)
_FAILOVER_HELP = 'If a slot\'s host dies, go on from a mirror or backup of at most this age ("2h")'
_MIRROR_HELP = 'Copy each slot\'s volumes to a second node at this interval ("10s")'
#: Rows of `settings.SETTINGS`.
SETTINGS = {
    SHARED_HOME: Setting(SHARED_HOME, TEXT, _SHARED_HELP),
    DUMP_COVERS: Setting(DUMP_COVERS, COMMA_LIST, _COVERS_HELP),
    FAILOVER_MAX_LOSS: Setting(FAILOVER_MAX_LOSS, DURATION, _FAILOVER_HELP),
    MIRROR: Setting(MIRROR, DURATION, _MIRROR_HELP),
}


def home_slot(labels: Mapping[str, str], service: str, slot: int) -> tuple[str, int]:
    """Return (service, slot) of the slot whose home a sticky slot uses.

    That is the given slot, unless the label `SHARED_HOME` names a service whose home it shares.
    """
    return (labels[SHARED_HOME], 1) if labels.get(SHARED_HOME) else (service, slot)


def is_per_slot(source: str) -> bool:
    """Return whether a mount with this source gives each replica a volume of its own."""
    return ".Task.Slot" in source


def expand_slot(source: str, slot: int) -> str:
    """Return a mount's source with the slot's number filled in.  Other templates stay."""
    source = source.replace(REPLICA_SUFFIX, f"..{slot}" if slot != 1 else "")
    return re.sub(r"\{\{\s*\.Task\.Slot\s*\}\}", str(slot), source)


def clean_paths(declared: Iterable[str]) -> tuple[str, ...]:
    """Return an image's `VOLUME`s as mount targets.

    Relative paths are left out, because no mount can replace them.
    """
    usable = (path for path in declared if path.startswith("/") and "{{" not in path)
    targets = {posixpath.normpath("/" + path.lstrip("/")) for path in usable}
    targets.discard("/")
    return tuple(sorted(targets))


class Volume(NamedTuple):
    """A mount of a volume."""

    #: the name before its templates are expanded; empty for an anonymous volume
    name: str
    target: str
    is_writable: bool
    #: whether the engine's own driver keeps it on the node's disk, or binds a directory of the node
    is_local: bool
    #: the directory or share that the driver's options name
    device: str

    @property
    def keeps_data(self) -> bool:
        """Whether a task writes to it, and the next task gets the same name."""
        is_new_each_time = ".Task.ID" in self.name or ".Task.Name" in self.name
        return self.is_writable and bool(self.name) and not is_new_each_time


def volumes(spec: Spec) -> Iterator[Volume]:
    """Yield the volumes that the spec mounts."""
    for mount in spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ():
        if mount.get("Type", "volume") == "volume":
            driver = mount.get("VolumeOptions", {}).get("DriverConfig", {})
            options = driver.get("Options") or {}
            mount_options = options.get("o", "").split(",")
            is_bound = "bind" in mount_options or "rbind" in mount_options
            yield Volume(
                name=mount.get("Source", ""),
                target=mount.get("Target", ""),
                is_writable=not mount.get("ReadOnly"),
                is_local=driver.get("Name", "") in ("", "local") and (is_bound or not options),
                device=options.get("device", ""),
            )


def replicas_share_data(labels: Mapping[str, str], replicas: int) -> bool:
    """Whether several tasks of a service use the same volumes anyway."""
    return bool(labels.get(SHARED_HOME)) and replicas > 1


def describe_stop_first(data: str) -> str:
    """Return the notice that an update does not follow the order start-first."""
    return (
        f"the old task stops before the new one starts, in spite of start-first, because both "
        f"would write to {data}. If that is safe, add the label {TWO_WRITERS}=yes"
    )


def two_writers(spec: Spec) -> Iterator[str]:
    """Yield a warning for each volume that two tasks would write to, where one is expected."""
    labels = spec.get("Labels") or {}
    orders = [spec.get(key, {}).get("Order") for key in ("UpdateConfig", "RollbackConfig")]
    replicas = spec.get("Mode", {}).get("Replicated", {}).get("Replicas") or 0
    is_allowed = labels.get(TWO_WRITERS) == "yes" or replicas_share_data(labels, replicas)
    may_be_bound = "Replicated" in spec.get("Mode", {}) and labels.get(STICKY) != "no"
    for volume in volumes(spec):
        if volume.keeps_data and volume.is_local and "start-first" in orders and not is_allowed:
            if may_be_bound and (replicas <= 1 or ".Task.Slot" in volume.name):
                yield describe_stop_first(f"volume {volume.name}")
            else:
                yield (
                    f"with start-first, the old and the new task can write to volume {volume.name} "
                    "at once, which damages a database: use the order stop-first, or mount it read-only"
                )
        if ".Task.Slot" in volume.name and volume.device and ".Task." not in volume.device:
            yield (
                f"the volumes {volume.name} all have the device {volume.device}, so the slots "
                "share one directory: put {{.Task.Slot}} into the device"
            )
