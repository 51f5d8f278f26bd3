"""Expands the mount option `per=slot`, which gives each replica (*slot*) a volume of its own.

The option becomes fields that Docker's API has, so every client preserves it: `data` becomes
`data-{{.Task.Slot}}`.  The service also becomes *sticky*, so each slot stays with its volume.
"""

from typing import Any

from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import STICKY

#: Marks a mount in a request body until `expand_per_slot` has run.
PER = "Per"
_SUFFIX = "-{{.Task.Slot}}"


def expand_per_slot(spec: dict[str, Any], name: str = "{{.Service.Name}}") -> dict[str, Any]:
    """Number the marked volumes and the hostname by slot, and make the service sticky.

    Changes and returns the ServiceSpec.  An explicit hostname or label wins; an empty `name` sets
    no hostname.  Raises InvalidArgumentError.
    """
    container = spec["TaskTemplate"]["ContainerSpec"]
    for index, mount in enumerate(container.get("Mounts") or ()):
        if PER not in mount:
            continue
        if mount[PER] != "slot" or mount["Type"] != "volume" or not mount.get("Source"):
            raise InvalidArgumentError(
                f"mount {mount.get('Target')}: per takes only the value slot, and needs the type "
                "volume and a source"
            )
        rest = {key: value for key, value in mount.items() if key != PER}
        container["Mounts"][index] = rest | {"Source": mount["Source"] + _SUFFIX}
        spec["Labels"].setdefault(STICKY, "yes")
        if name and not container.get("Hostname"):
            container["Hostname"] = name + _SUFFIX
    return spec
