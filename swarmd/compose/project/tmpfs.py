"""Keeps a tmpfs writable for the owner that the file gives it.

The engine's mounts take no `uid` or `gid`, so a task's tmpfs always belongs to root.
"""

import copy
from dataclasses import replace

from swarmd.compose.load import Loaded
from swarmd.compose.notes import Severity
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.mounts import list_uses

#: This mode has to be set explicitly: by default, a tmpfs gets the mode of the image's directory.
_WORLD_WRITABLE = 0o1777
#: An older runc gives a tmpfs the mode of the image's directory, even if the mount names another.
_OLD_RUNC = (
    "If the image has that folder, this needs runc 1.1.8, and Debian 12 has an older one: there, "
    "mount a volume instead"
)
_MODE_CHANGED_NOTE = (
    f"a task's tmpfs belongs to root, so mode 1777 takes the place of uid and gid. {_OLD_RUNC}"
)
_MODE_KEPT_NOTE = (
    "a task's tmpfs belongs to root, despite uid and gid: to let others write, give mode=1777. "
    f"{_OLD_RUNC}"
)


def open_owned_tmpfs(loaded: Loaded, deployed: DeployedMounts) -> Loaded:
    """Let all users write to each tmpfs that loses its owner, with a note.

    A tmpfs that is already deployed with the mode from the Compose file is left as it is, because
    changing it would restart its service.
    """
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    notes = list(loaded.notes)
    for use in list_uses(loaded):
        options = use.mount.get("tmpfs", {})
        if not options.get("has_owner"):
            continue
        at = loaded.place("services", use.name, "tmpfs")
        mode = options.get("mode") or None
        mount = deployed.find_mount(use) or {}
        is_deployed = (
            mount.get("Type") == "tmpfs" and mount.get("TmpfsOptions", {}).get("Mode") == mode
        )
        if is_deployed and mode != _WORLD_WRITABLE:
            notes.append(at.remark(Severity.UNSUPPORTED, _MODE_KEPT_NOTE))
        else:
            options["mode"] = _WORLD_WRITABLE
            note = at.remark(Severity.DIFFERENT, _MODE_CHANGED_NOTE)
            is_new = mount.get("Type") != "tmpfs"
            notes.append(replace(note, has_remedy=is_new))  # only the first plan warns
    return replace(loaded, notes=tuple(notes))
