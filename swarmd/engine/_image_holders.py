"""Protects images from prunes, each with a "holder": a container that never runs.

Both image stores keep an image that a container uses.  The containerd store keeps only the name by
which the container was created, so a holder uses the same reference as a task.
"""

from collections.abc import Collection
from typing import Protocol

import msgspec

from swarmd.engine.archive import digest_of
from swarmd.engine.calls import EngineCalls
from swarmd.engine.observe import decoded
from swarmd.errors import EngineError
from swarmd.model.names import image_basename, is_mutable
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL
from swarmd.ports.engine import EngineImage
from swarmd.wire.container import CLUSTER_LABEL

#: The label of a holder.  Its value is the image's reference.
_LABEL = "swarmd.keeps-image"
_NAME_PREFIX = "swarmd-image-"
#: A container inherits the labels of its image, and these would give it an owner.
_OWNER_LABELS = (COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL, CLUSTER_LABEL)


class _Engine(Protocol):
    async def inspect_image(self, reference: str) -> EngineImage | None: ...

    async def create_container(self, name: str, body: bytes) -> str: ...

    async def remove_container(self, container_id: str) -> None: ...


class _Container(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    names: list[str] | None = None
    state: str = ""
    labels: dict[str, str] | None = None


async def list_holders(calls: EngineCalls) -> dict[str, str]:
    """Map each holder's name to its image's reference.

    The name is checked too, because any container can inherit the label from its image.
    """
    filters = msgspec.json.encode({"label": [_LABEL]}).decode()
    listed = await calls.call("GET", "/containers/json", {"all": "1", "filters": filters})
    return {
        name.removeprefix("/"): (container.labels or {}).get(_LABEL, "")
        for container in decoded(listed, list[_Container])
        for name in container.names or ()
        if name.startswith(f"/{_NAME_PREFIX}") and container.state != "running"
    }


async def hold_images(engine: _Engine, calls: EngineCalls, references: Collection[str]) -> None:
    """Implement `Engine.hold_images`.  New holders are created before old ones are removed."""
    holders = await list_holders(calls)
    errors = []
    needed_holders = set()
    for reference in sorted(references):
        try:
            needed_holders.add(await _hold_image(engine, reference, holders))
        except EngineError as error:  # The other images still get their holders.
            if error.is_unreachable:
                raise
            errors.append(error)
            needed_holders.update(
                name for name, held_reference in holders.items() if held_reference == reference
            )
    for name in sorted(holders.keys() - needed_holders):
        await engine.remove_container(name)
    if errors:
        raise errors[0]


async def _hold_image(engine: _Engine, reference: str, holders: Collection[str]) -> str:
    """Ensure that the image has a holder, and return its name, or "" if the image is missing."""
    # The holder of a digest or id is named by that reference alone, so no inspection is needed.
    name = _name_holder(reference, "")
    if name in holders:
        return name
    image = await engine.inspect_image(reference)
    if image is None:
        return ""
    if is_mutable(reference):  # A tag that has moved needs another holder.
        name = _name_holder(reference, image.id)
    if name not in holders:
        await engine.create_container(name, _build_request(reference, image))
    return name


def _name_holder(reference: str, image_id: str) -> str:
    digest = digest_of(f"{reference} {image_id}".encode())
    return f"{_NAME_PREFIX}{image_basename(reference)}-{digest[-12:]}"


def _build_request(reference: str, image: EngineImage) -> bytes:
    return msgspec.json.encode(
        {
            "Image": reference,
            "Entrypoint": ["/never-started"],
            "Labels": {**dict.fromkeys(_OWNER_LABELS, ""), _LABEL: reference},
            # Without a mount, each `VOLUME` would get a volume with a copy of the image's files.
            "HostConfig": {"NetworkMode": "none", "Tmpfs": dict.fromkeys(image.volumes, "")},
        }
    )
