"""Normalises a file's networks, volumes, secrets and configs: their names, and which are external."""

from collections.abc import Mapping

from swarmd.compose.format import shapes
from swarmd.compose.generated import GENERATE
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.paths import absolute


def normalised(
    kind: str,
    section: Mapping[str, Json],
    at: Place,
    *,
    folder: str,
    environment: Mapping[str, str],
) -> dict[str, Json]:
    """Return a section, such as `networks`, in normal form.

    Each external entry has `external: true` and a name, and the files of secrets and configs have
    absolute paths.  Raises ComposeError for an entry that contradicts itself.
    """
    noun = kind.removesuffix("s")
    entries: dict[str, Json] = {}
    for name, value in section.items():
        place = at / name
        entry = shapes.mapped(value, place)
        if entry.get("external"):
            _check_external(noun, entry, place)
            full_name = _full_name(noun, name, entry, place)
            # `name` is given twice so that it is the first key, and overrides the entry's value.
            entry = {"name": full_name, **entry} | {"name": full_name, "external": True}
        elif noun in ("secret", "config"):
            _check_content(noun, entry, place)
            if "file" in entry:
                entry = entry | {"file": _path(entry, place, folder, environment)}
        elif noun == "volume" and at.is_compose:
            device = str(shapes.mapped(entry.get("driver_opts", {}), place).get("device", ""))
            if device.startswith("."):
                entry = entry | {"device_path": absolute(device, folder=folder, environment={})}
        entries[name] = entry
    return entries


def _path(entry: Mapping[str, Json], at: Place, folder: str, environment: Mapping[str, str]) -> str:
    try:
        return absolute(str(entry["file"]), folder=folder, environment=environment)
    except ValueError as error:
        raise (at / "file").refusal(str(error)) from error


def _full_name(noun: str, name: str, entry: Mapping[str, Json], at: Place) -> str:
    external = entry.get("external")
    deprecated_name = external.get("name") if isinstance(external, dict) else None
    if not deprecated_name:
        return str(entry.get("name") or name)
    if "name" in entry:
        raise at.error(
            f"{noun} {name}: {noun}.external.name and {noun}.name conflict; only use {noun}.name"
        )
    (at / "external").note(
        Severity.DEPRECATED,
        f"{noun} {name}: {noun}.external.name is deprecated in favor of {noun}.name",
    )
    return str(deprecated_name)


def _check_external(noun: str, entry: Mapping[str, Json], at: Place) -> None:
    """Check that an external entry has no other settings.

    Docker refuses them only for volumes.  Elsewhere they have no effect, and get a note.
    """
    for key in entry:
        if key in ("external", "name") or (key.startswith("x-") and key != GENERATE):
            continue
        if noun == "volume":
            raise (at / key).error(
                f'conflicting parameters "external" and "{key}" specified for volume '
                f'"{at.path[-1]}"'
            )
        (at / key).note(
            Severity.IGNORED, f"the {noun} is external: it is used as it is", has_remedy=False
        )


def _check_content(noun: str, entry: Mapping[str, Json], at: Place) -> None:
    sources = [key for key in ("driver", "file", "environment", "content") if key in entry]
    if len(sources) > 1:
        first, second = sources[:2]
        raise at.error(
            f"{noun} {at.path[-1]}: {noun}.{first} and {noun}.{second} conflict; "
            f"only use {noun}.{first}"
        )
