"""Says where a secret or config will not have the owner and mode of its file.

Compose mounts the file itself.  In the swarm it is a copy, which belongs to root and has mode 444
unless its use says otherwise.  The file's own owner would make a bad default: that is a user of the
client's machine, and the service's user might no longer be able to read it.
"""

import stat
from collections.abc import Callable, Iterator
from dataclasses import replace

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.payloads import SECTIONS
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.mounts import LocalFile, Use, show_path
from swarmd.compose.project.trees import mount_payload


def note_lost_modes(
    loaded: Loaded, deployed: DeployedMounts, stat_file: Callable[[str], LocalFile | None]
) -> Loaded:
    """Add a note for each new use of a private or executable file that sets no `mode`.

    Call this after `carry_paths`, which replaces some secrets and configs by mounts of a volume.
    Those keep their modes, and need no note.
    """
    notes = list(loaded.notes)
    for name, service in loaded.model["services"].items():
        for use in _list_uses_without_mode(loaded, name, service):
            is_new = not deployed.has_copy(use, is_payload=True)
            if is_new and (file := stat_file(use.mount["source"])):
                notes += _note_difference(loaded, use, file)
    return replace(loaded, notes=tuple(notes))


def _list_uses_without_mode(loaded: Loaded, name: str, service: model.Service) -> Iterator[Use]:
    for section in SECTIONS.values():
        for reference in service.get(section, ()):
            mount = mount_payload(loaded, section, reference)
            if mount and "mode" not in reference:
                yield Use(service, mount, loaded.place("services", name, section), name)


def _note_difference(loaded: Loaded, use: Use, file: LocalFile) -> Iterator[Note]:
    mode = file.mode
    keys = f"mode: {mode & 0o555:04o}"
    if not mode & stat.S_IROTH:
        effect = "every user of the container may read it"
        keys = f'uid: "{file.uid}", gid: "{file.gid}", {keys}'
    elif mode & stat.S_IXUSR:
        effect = "it is not executable"
    else:
        return
    path = show_path(loaded, use.mount["source"])
    yield use.at.remark(
        Severity.DIFFERENT,
        f"{path} gets mode 444 in place of {mode:o}, so {effect}. To keep its mode, write "
        f"`{keys}` beside `source` in the long syntax of its entry here",
    )
