"""Translates `privileged`, `devices` and `gpus` to container options, which nodes must allow.

A *grant* is a node's permission for such an option, which a flag gives when the daemon starts.  The
parameter `one` is the `Translation` of the one service that is being translated.
`one.written(key)` returns a key's unchecked value, and `one.leniently(key)` turns an error in that
value into a note if the file is read as a stack.
"""

from collections.abc import Collection, Mapping, Sequence

from swarmd.compose import model
from swarmd.compose.dialects.translation import Translation
from swarmd.compose.format import shapes
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers import container_options as options
from swarmd.model.containers.grants import allow_flags, missing_grants

_REQUEST = shapes.fields(
    {
        "driver": shapes.text,
        "count": shapes.text_or_number,
        "device_ids": shapes.each(shapes.text_or_number),
        "capabilities": shapes.texts,
    }
)
_DEVICE = shapes.fields(dict.fromkeys(("source", "target", "permissions"), shapes.text))


def translate_host_access(one: Translation) -> None:
    """Translate the service's keys that need a grant."""
    for key, read in (
        ("privileged", _privileged),
        ("devices", _devices),
        ("gpus", _gpus),
        ("deploy.resources.reservations.devices", _gpus),
    ):
        with one.leniently(key) as at:
            if one.written(key) and (labels := read(one.written(key), at)):
                one.set_options(key, labels)
                grants = _list_missing_grants(labels, granted=())
                one.moved[key] += f" (needs a node with {allow_flags(grants)})"


def denied_keys(service: model.Service, nodes: Sequence[Collection[str]]) -> dict[str, list[str]]:
    """Map each denied key to the grants that it lacks, on the node that denies the fewest keys.

    `nodes` has the grants of each node.
    """
    labels_by_key = service.get("options", {})
    denied_by_node = [
        {
            key: missing
            for key, labels in labels_by_key.items()
            if (missing := _list_missing_grants(labels, granted))
        }
        for granted in nodes or [()]
    ]
    return min(denied_by_node, key=len)


def _list_missing_grants(labels: Mapping[str, str], granted: Collection[str]) -> list[str]:
    requested = options.NO_OPTIONS
    for label, text in labels.items():
        requested = options.with_label(requested, label, text)
    return missing_grants(requested, granted)


def _privileged(value: Json, at: Place) -> model.Labels:
    return {options.PRIVILEGED: "yes"} if shapes.boolean(value, at) else {}


def _devices(value: Json, at: Place) -> model.Labels:
    devices = [_device(item, at / index) for index, item in enumerate(shapes.listed(value, at))]
    return {options.DEVICES: ",".join(dict.fromkeys(devices))}


def _device(item: Json, at: Place) -> str:
    if isinstance(item, str):
        return item
    long_form = shapes.mapped(_DEVICE(item, at), at)
    source = shapes.text(long_form.get("source"), at / "source")
    rest = [str(long_form[key]) for key in ("target", "permissions") if key in long_form]
    return source if options.is_cdi_name(source) else ":".join([source, *rest])


def _gpus(value: Json, at: Place) -> model.Labels:
    if not isinstance(value, list):
        return {options.GPUS: shapes.text_or_number(value, at)}
    if any(item != value[0] for item in value):
        raise InvalidArgumentError("only one request is supported: list the GPUs in device_ids")
    request = shapes.mapped(_REQUEST(value[0], at / 0), at)
    ids = ",".join(shapes.texts(request.get("device_ids", []), at))
    capabilities = shapes.texts(request.get("capabilities", []), at)
    if request.get("driver") == "cdi" or "tpu" in capabilities:
        raise InvalidArgumentError("list the device under the service's `devices` instead")
    count = str(request.get("count", "all"))
    if count == "-1":
        count = "all"
    return {
        options.GPUS: f"device={ids}" if ids else count,
        options.GPU_DRIVER: str(request.get("driver", "")),
        options.GPU_CAPABILITIES: ",".join(name for name in capabilities if name != "gpu"),
    }
