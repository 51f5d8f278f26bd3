"""Decides whether one version of a service may leave data that another cannot read."""

from swarmd.model.deployment.project import is_compose, read_adopted_paths
from swarmd.model.service import StoredSpec
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.volumes import UNNAMED
from swarmd.model.storage.writers import find_shared_source


def is_same_image(first: StoredSpec, second: StoredSpec) -> bool:
    """Whether two versions are known to run the same image."""
    if first.image_digest or second.image_digest:
        return first.image_digest == second.image_digest
    nodes = first.local_images.keys() & second.local_images.keys()
    is_rebuilt = any(first.local_images[node] != second.local_images[node] for node in nodes)
    return first.spec.image == second.spec.image and not is_rebuilt


def find_adopted_path(new: StoredSpec, old: StoredSpec) -> str:
    """Return a path at which `up` may have named an anonymous volume of `old`, or ""."""
    mounted = {mount.target for mount in list_data_mounts(old.spec) if mount.source}
    named = {mount.target for mount in list_data_mounts(new.spec) if f"_{UNNAMED}" in mount.source}
    if is_compose(old.spec) and not is_same_image(new, old):
        # Any other path is a `VOLUME` that only the new image declares, so `old` had no data there.
        named &= read_adopted_paths(new.spec.labels)
    return min(named - mounted, default="")


def explain_empty_start(current: StoredSpec, former: StoredSpec) -> str:
    """Return why a rollback to the version `former` would start with an empty volume, or "".

    That happens if `former` has an anonymous volume at a path to which `swarmd up` has since given
    a named one.
    """
    if not is_compose(current.spec):
        return ""
    path = find_adopted_path(current, former)
    if not path:
        return ""
    return (
        f"the earlier version of {current.spec.name} would start empty at {path}: undo your change "
        "in the project's files, and run `swarmd up`"
    )


def find_written_data(writer: ServiceSpec, reader: ServiceSpec) -> str:
    """Return a volume or directory that `writer` can change and `reader` mounts, or ""."""
    written = [source for source, is_writable in _list_sources(writer) if is_writable]
    return find_shared_source(written, [source for source, _ in _list_sources(reader)])


def _list_sources(spec: ServiceSpec) -> list[tuple[str, bool]]:
    """Return the source of each mount, and whether the mount is writable."""
    return [
        (mount.source.replace("{{.Service.Name}}", spec.name), not mount.read_only)
        for mount in spec.mounts
        if mount.source
    ]
