"""Finds what an upgrade would lose: mounts with data, and changes that users have made to services."""

from collections.abc import Iterator, Mapping, Sequence

from swarmd.client.http import Client, Json, path
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.volumes import UNNAMED, Spec

#: How the message of an app's own revision begins.
MESSAGE_PREFIX = "app "

#: service → target → volume or path of the host
Mounts = Mapping[str, Mapping[str, str]]
#: A service, one of its fields, and that field's text.  An empty field stands for the whole
#: service.
_Value = tuple[str, str, str | None]


def list_data_mounts(services: Mapping[str, Spec]) -> Mounts:
    """List the mounts to which the services can write lasting data."""
    return {
        name: {
            mount["Target"]: mount["Source"]
            for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
            if mount.get("Source") and not (mount.get("ReadOnly") or is_store(mount["Source"]))
        }
        for name, spec in services.items()
    }


def describe_abandoned_data(stack: str, old: Mounts, new: Mounts) -> Iterator[str]:
    """Yield a line for each mount that gets other data, or whose data no service writes any more."""
    sources = {source for mounts in new.values() for source in mounts.values()}
    for service, mounts in old.items():
        for target, source in mounts.items():
            successor = new.get(service, {}).get(target, source)
            # The plan lacks the volumes of an image that is yet to be pulled.
            may_return = service in new and source.startswith(f"{stack}_{UNNAMED}")
            if successor != source:
                yield f"{service} would have {successor} at {target}, in place of {source}"
            elif source not in sources and not may_return:
                yield f"{service} would lose {source} at {target}"


def describe_undone_changes(client: Client, stack: str, planned: Sequence[Json]) -> Iterator[str]:
    """Yield a line for each planned difference that undoes a change made outside `swarmd app`."""
    changed = _fetch_manual_changes(client, stack)
    caveat = " (the history is too short to tell who set it)" if changed is None else ""
    for value in _list_values(planned, "Before"):
        if changed is None or value in changed:
            service, field, text = value
            subject = f"{field} is {'unset' if text is None else text}" if field else "it exists"
            yield f"{service}: {subject}{caveat}"


def _fetch_manual_changes(client: Client, stack: str) -> set[_Value] | None:
    """Collect the values set since the app was last deployed; None if that revision is gone."""
    revisions = client.list(path("swarmd", "stacks", stack, "revisions"))
    values: set[_Value] = set()
    has_rollback = False  # it may have brought earlier changes back
    for revision in reversed(revisions):
        if revision["Message"].startswith(MESSAGE_PREFIX):
            if not has_rollback:
                return values
        elif "rollback" in revision["Action"]:
            has_rollback = True
        elif revision is not revisions[0]:
            query = {"to": str(revision["Number"])}
            diff = client.get(path("swarmd", "stacks", stack, "diff"), query)
            values.update(_list_values(diff["Differences"], "After"))
    has_app_revision = any(revision["Message"].startswith(MESSAGE_PREFIX) for revision in revisions)
    return values if has_app_revision else None


def _list_values(differences: Sequence[Json], side: str) -> Iterator[_Value]:
    """Yield the values on one side, "Before" or "After", of each change to a service.

    A new digest of the same tag is skipped, because no user has chosen it.
    """
    for difference in differences:
        name = difference["Name"]
        action = difference["Action"]
        if difference["Kind"] != "service":
            continue
        # A service that is removed exists only before, and one that is created only after.
        if (side, action) in (("Before", "remove"), ("After", "create")):
            yield name, "", None
        if action != "update":
            continue
        for change in difference["Fields"]:
            if change["Field"] != "image":
                yield name, change["Field"], change[side]
            elif _strip_digest(change["Before"]) != _strip_digest(change["After"]):
                yield name, "image", _strip_digest(change[side])


def _strip_digest(image: str) -> str:
    return image.partition("@")[0]
