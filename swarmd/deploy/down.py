"""Decides what `swarmd down` keeps, and removes a project's volumes once its services are gone."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from swarmd import compose
from swarmd.client.http import ApiError, Client, path
from swarmd.client.polling import Deadline, poll, retry
from swarmd.compose import api, model
from swarmd.compose.containers import volume_name
from swarmd.compose.notes import Remark
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.inheritance import is_taken_over
from swarmd.compose.project.mounts import (
    DATA_DIRECTORY,
    UNNAMED,
    find_uses,
    name_data_directory,
    show_path,
)
from swarmd.deploy.facts import stack_services
from swarmd.deploy.messages import Messages
from swarmd.deploy.up import relabel
from swarmd.errors import ErrorCode, NotPermittedError, UnavailableError
from swarmd.lib.printable import one_line, quote_word
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import home_service
from swarmd.model.storage.folders import FILE_SUFFIX, is_store
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.volumes import expand_slot, old_copy_label
from swarmd.model.storage.volumes import volumes as volumes_of
from swarmd.model.storage.writers import describe_holders

#: A node removes the containers of a removed service a little later.
_RELEASE_TIMEOUT_S, _POLL_INTERVAL_S = 30.0, 0.5
_STALE_FOLDERS = (
    "The current files of these paths stay in the swarm, for the next `swarmd up`. Docker Compose "
    "would start on older ones: `swarmd down --hand-back` returns them, and these export them:"
)


def describe_stale_folders(client: Client, stack: str, loaded: compose.Loaded | None) -> list[str]:
    """Lines on the folders and anonymous volumes that lack what the deployed services have written."""
    paths = {}
    if loaded:
        for source in find_uses(loaded):
            paths[f"{stack}_{name_data_directory(loaded.folder, source)}"] = show_path(
                loaded, source
            )
    lines = {}
    for spec in (service["Spec"] for service in stack_services(client, stack)):
        name = spec["Name"].removeprefix(f"{stack}_")
        # The anonymous volumes of a project that Compose has never run are nobody's concern.
        infixes = (DATA_DIRECTORY, UNNAMED) if is_taken_over(spec) else (DATA_DIRECTORY,)
        for mount in volumes_of(spec):
            volume = expand_slot(mount.name, 1)
            if mount.is_writable and volume.removeprefix(f"{stack}_").startswith(infixes):
                shown = paths.get(volume.removesuffix(FILE_SUFFIX), f"{mount.target} of {name}")
                words = map(quote_word, (stack, f"{name}:{mount.target}", f"{volume}.tar"))
                lines[volume] = one_line(f"  {shown}: `swarmd volume export -p {' '.join(words)}`")
    return [_STALE_FOLDERS, *sorted(lines.values())] if lines else []


def external_objects(loaded: compose.Loaded | None) -> set[tuple[str, str]]:
    """The kind and name of each external object in the files.  It may have the stack's label."""
    if loaded is None:
        return set()
    sections: dict[str, Mapping[str, model.FileObject | model.Network | model.Volume]] = {
        "secret": loaded.model["secrets"],
        "config": loaded.model["configs"],
        "network": loaded.model["networks"],
        "volume": loaded.model["volumes"],
    }
    return {
        (kind, definition["name"])
        for kind, section in sections.items()
        for definition in section.values()
        if definition.get("external")
    }


def own_volumes(
    stack: str, swarm: Swarm, loaded: compose.Loaded | None, *, are_its_files: bool
) -> Callable[[str], bool]:
    """Return a predicate for the volumes that belong to the project.

    These are the ones that its files declare or its services mount, except external ones.
    Files that may be another project's count only for names that begin with the stack's.
    """
    declared = loaded.model["volumes"] if loaded else {}
    declared_names = (volume_name(stack, key, definition) for key, definition in declared.items())
    names = {name for name in declared_names if are_its_files or name.startswith(f"{stack}_")}
    sources = [
        mount["Source"]
        for spec in swarm.services.values()
        for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        if mount.get("VolumeOptions", {}).get("Labels", {}).get(NAMESPACE_LABEL) == stack
    ]
    patterns = [re.escape(name) for name in (*names, *sources)]
    patterns = [pattern.replace(re.escape("{{.Task.Slot}}"), "[0-9]+") for pattern in patterns]
    patterns += [re.escape(f"{stack}_{infix}") + ".+" for infix in (UNNAMED, DATA_DIRECTORY)]
    external = external_objects(loaded)
    matches = re.compile("|".join(patterns)).fullmatch

    def is_own(name: str) -> bool:
        original = KEPT_SUFFIX.sub("", name)
        return ("volume", original) not in external and matches(original) is not None

    return is_own


def skip_foreign_volumes(
    stack: str, volumes: Sequence[api.Volume], messages: Messages
) -> Iterator[api.Volume]:
    """Leave out, with a message, the volumes that the files name and another stack owns."""
    owners = {v["Name"]: v["Stack"] for v in volumes if v.get("Stack") not in (None, "", stack)}
    own = {(v["Name"], v["NodeID"]) for v in volumes if v.get("Stack") == stack}
    for volume in volumes:
        name = volume["Name"]
        if name in owners and (name, volume["NodeID"]) not in own:
            subject = f"volume {name} on {volume['Hostname']}"
            messages.progress(one_line(f"Keeping {subject}: it belongs to stack {owners[name]}"))
        else:
            yield volume


def check_may_remove(
    client: Client, stack: str, swarm: Swarm, volumes: Sequence[api.Volume]
) -> None:
    """Raises NotPermittedError if the caller could remove the stack, but not its volumes or homes."""
    kept = [volume for volume in volumes if volume["Name"].startswith(f"{stack}_{DATA_DIRECTORY}")]
    homes = swarm.labelled(lambda label: home_service(label) in swarm.services)
    homes -= {volume["NodeID"] for volume in kept}
    if (homes or len(kept) < len(volumes)) and client.is_limited():
        raise NotPermittedError(
            "--volumes needs the role administer, so nothing was removed: leave it out to keep the data"
        )


def remove_volumes(
    client: Client, stack: str, volumes: Sequence[api.Volume], messages: Messages
) -> tuple[set[str], list[str]]:
    """Remove these volumes of the nodes' list, but no data directory and no data that was set aside.

    Returns the nodes that keep one, and the problems.
    """
    kept, problems = set(), []
    for volume in volumes:
        subject = one_line(f"volume {volume['Name']} on {volume['Hostname']}")
        if volume["Name"].startswith(f"{stack}_{DATA_DIRECTORY}"):
            line = f"Keeping {subject}: it is a data directory, which Compose keeps too"
            messages.progress(Remark(line) if is_store(volume["Name"]) else line)
            kept.add(volume["NodeID"])
            continue
        if KEPT_SUFFIX.search(volume["Name"]):
            command = one_line(
                f"swarmd volume rm --force --node {volume['NodeID']} {volume['Name']}"
            )
            messages.progress(f"Keeping {subject}, which was set aside. To delete it: {command}")
            continue
        if containers := volume.get("ForeignContainers"):
            reason = describe_holders(containers, volume["Hostname"])
            problems.append(one_line(f"{subject} stays, because {reason}"))
            kept.add(volume["NodeID"])
            continue
        messages.progress(f"Removing {subject}")
        try:
            _remove_volume(client, volume)
        except (ApiError, UnavailableError) as error:
            problems.append(f"failed to remove {subject}: {error}")
            kept.add(volume["NodeID"])
    return kept, problems


def _remove_volume(client: Client, volume: api.Volume) -> None:
    """Remove a volume, retrying for a while as long as it is in use."""

    def try_removal() -> ApiError | None:
        try:
            client.delete(path("swarmd", "volumes", volume["Name"]), {"node": volume["NodeID"]})
        except ApiError as error:
            if error.code is not ErrorCode.VOLUME_IN_USE:
                raise
            return error
        return None

    deadline = Deadline(_RELEASE_TIMEOUT_S)
    for refusal in poll(try_removal, interval_s=_POLL_INTERVAL_S):
        if refusal is None:
            return
        if deadline.has_passed:
            raise refusal


def forget_homes(
    client: Client,
    swarm: Swarm,
    names: Iterable[str],
    removed: Sequence[api.Volume],
    kept: Iterable[str],
) -> None:
    """Remove the labels of homes and of `removed` old copies, but not where a volume is `kept`.

    `names` are those of the files' services, in full.
    """
    services = {*swarm.services, *names}
    old_copy_labels = {old_copy_label(volume["Name"]) for volume in removed}
    for node_id in sorted(swarm.nodes.keys() - set(kept)):
        node_labels = swarm.nodes[node_id]["Spec"]["Labels"]
        if labels := [
            key for key in node_labels if home_service(key) in services or key in old_copy_labels
        ]:
            retry(partial(relabel, client, node_id, remove=labels))
