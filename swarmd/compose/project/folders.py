"""Mounts the files that the client has sent for a project's folders, and finds their owner.

A mounted folder such as `./data` may become a volume in the swarm.  The *client*, which runs
`swarmd up`, then sends the folder's files, and a *version* identifies the set of files that was
sent.
"""

import copy
import re
from collections.abc import Collection, Mapping
from dataclasses import replace

from swarmd.compose import model
from swarmd.compose.containers import volume_name
from swarmd.compose.load import Loaded
from swarmd.compose.project.mounts import Folder
from swarmd.model.storage.folders import STORE_SUFFIX, UNKNOWN_VERSION, make_store_target


def mount_versions(
    loaded: Loaded, stack: str, versions: Mapping[str, str], uncopied: Collection[str]
) -> Loaded:
    """Mount the store beside each volume that has a version.

    The store is a second volume, which holds the files that the client has sent for the folder.
    The version of those files is part of the mount's target.

    Set `nocopy` on those volumes and on `uncopied`, so that Docker copies neither files nor their
    owner from the image.
    """
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for service in loaded.model["services"].values():
        for mount in list(service.get("volumes", ())):
            source = mount.get("source", "")
            volume = volume_name(stack, source, loaded.model["volumes"].get(source, {}))
            if versions.get(volume, "") not in ("", UNKNOWN_VERSION) or volume in uncopied:
                mount.setdefault("volume", {})["nocopy"] = True
            if versions.get(volume):
                store: model.Mount = {
                    "type": "volume",
                    "source": volume.removeprefix(f"{stack}_") + STORE_SUFFIX,
                    "target": make_store_target(volume, versions[volume]),
                    "read_only": True,
                    "volume": {"nocopy": True},
                }
                loaded.model["volumes"][store["source"]] = {}
                if store not in service["volumes"]:
                    service["volumes"].append(store)
    return loaded


def find_owner(loaded: Loaded, stack: str, folder: Folder) -> tuple[int, int]:
    """Return the uid and gid of the volume's first writer with a numeric `user`, or else root's."""
    for service in loaded.model["services"].values():
        writable_mounts = (
            mount for mount in service.get("volumes", ()) if not mount.get("read_only")
        )
        user = re.fullmatch("([0-9]{1,9})(?::([0-9]{1,9})|:.+)?", str(service.get("user", "")))
        is_writer = any(
            f"{stack}_{mount.get('source')}" == folder.volume for mount in writable_mounts
        )
        if is_writer and user:
            uid = int(user[1])
            gid = int(user[2] or 0)
            if uid != 0:
                return uid, gid
    return 0, 0
