"""Rewrites a project's mounts as `layout` has decided, so that none needs the client's machine.

The *client* is the machine that runs `swarmd up`.  Each of its mounted paths becomes a volume or an
*upload*.  An upload has a config for each file, or a secret if the file is not world-readable.  An
upload is read-only, so a write to it fails instead of being lost silently.  An anonymous volume
gets a name, because it has to outlast its task.
"""

import copy
import posixpath
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import cast

from swarmd.compose import model
from swarmd.compose.generated import get_key_name
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Remark, Severity
from swarmd.compose.payloads import SECTIONS, Section
from swarmd.compose.project.layout import InVolume, Layout
from swarmd.compose.project.mounts import (
    EMPTY_MOUNT,
    FOR_DATA,
    Carried,
    Folder,
    LocalFile,
    Use,
    classify_upload,
    find_uses,
    get_target,
    list_ancestors,
    list_uses,
    name_upload,
    show_path,
)
from swarmd.compose.project.trees import mount_payload
from swarmd.lib.golang import size_text
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.storage.folders import STORE_SUFFIX
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.writers import is_within

#: A config cannot be empty, but its template can expand to nothing.
_EMPTY_TEMPLATE = b'{{""}}'
_FOR_WRITES = "If the service writes there, add :rw"


def carry_paths(
    loaded: Loaded,
    stack: str,
    layout: Layout,
    is_private: Callable[[str], bool] = lambda _path: False,
    choose_mode: Callable[[str, Use], int | None] = lambda _path, _use: None,
) -> Carried:
    """Apply the layout of a project to all or some of its services.

    `choose_mode` gives the mode of an uploaded folder for one mount; None leaves it to the engine.
    """
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    return _Carrier(loaded, stack, is_private, choose_mode).carry(layout)


class _Carrier:
    """Rewrites a project's model in place.  It is used for a single call of `carry`."""

    def __init__(
        self,
        loaded: Loaded,
        stack: str,
        is_private: Callable[[str], bool],
        choose_mode: Callable[[str, Use], int | None],
    ) -> None:
        self._loaded = loaded
        self._stack = stack
        self._is_private = is_private
        self._choose_mode = choose_mode
        self._folder = posixpath.normpath(loaded.folder)
        self._data: dict[str, bytes] = {}
        self._lines: list[str] = []
        self._notes = list(loaded.notes)
        #: The folders that the services mount, by the names of their volumes.
        self._folders: dict[str, Folder] = {}

    def carry(self, layout: Layout) -> Carried:
        services = self._loaded.model["services"]
        paths = find_uses(self._loaded)
        for use in list_uses(self._loaded):
            if use.mount.get("type") == "volume" and not use.mount.get("source"):
                self._name_volume(use)
        for path, uses in paths.items():
            if place := layout.mounts.get(path):
                self._note_private(place.folder, uses[0])
                for use in uses:
                    self._mount_volume(use.mount, place)
        for section in SECTIONS.values():
            self._share_payloads(section, layout)
        self._upload_all(
            {path: uses for path, uses in paths.items() if path not in layout.mounts}, layout
        )
        notes = (*self._notes, *(note for note in layout.notes if note.service in services))
        parts = {name: layout.parts[name] for name in self._folders if name in layout.parts}
        loaded = replace(self._loaded, notes=notes)
        folders = list(self._folders.values())
        return Carried(loaded, self._data, self._lines, folders, parts, layout.uploadable)

    def _name_volume(self, use: Use) -> None:
        deploy = use.service.get("deploy", {})
        target = use.mount.get("target", "")
        if deploy.get("replicas", 1) > 1 or deploy.get("mode", "replicated") != "replicated":
            why = f"each new task gets an empty volume at {target}: name it to keep its data"
            # The module `image_volumes` deals with the services that have this label.
            if deploy.get("labels", {}).get(COMPOSE) != "yes":
                self._notes.append(use.at.remark(Severity.DIFFERENT, why))
        elif not use.mount.get("read_only"):
            volume = name_anonymous_volume(use.name, target)
            self._loaded.model["volumes"][volume] = {}
            use.mount["source"] = volume

    def _note_private(self, folder: Folder, use: Use) -> None:
        if self._is_private(folder.path):
            why = (
                f"{folder.shown} has the given variables, and stays in the unencrypted volume "
                f"{folder.volume}, which may hold the service's writes. If it is only read, write "
                f":ro to make it a secret, and then remove that volume and {folder.volume}"
                f"{STORE_SUFFIX}"
            )
            self._notes.append(use.at.remark(Severity.DIFFERENT, why))

    def _mount_volume(self, mount: model.Mount, place: InVolume) -> None:
        volume = place.folder.volume.removeprefix(f"{self._stack}_")
        self._folders[place.folder.volume] = place.folder
        self._loaded.model["volumes"][volume] = {}
        mount.pop("bind", None)
        mount.update({"type": "volume", "source": volume})
        if place.subpath:
            mount["volume"] = {"subpath": place.subpath, "nocopy": True}

    def _share_payloads(self, section: Section, layout: Layout) -> None:
        """Mount the secrets or configs whose files are in a volume, and do not create them."""
        shared = set()
        for name, service in self._loaded.model["services"].items():
            unshared_references = []
            for reference in service.get(section, ()):
                mount = mount_payload(self._loaded, section, reference)
                if place := layout.payloads.get(mount.get("source", "")):
                    self._note_ownership(name, section, reference)
                    self._mount_volume(mount, place)
                    service.setdefault("volumes", []).append(mount)
                    shared.add(reference["source"])
                else:
                    unshared_references.append(reference)
            if section in service:
                service[section] = unshared_references
        declared = self._loaded.model[section]
        signing_keys = {get_key_name(entry) for entry in declared.values()}
        for name in shared - signing_keys:
            del declared[name]

    def _note_ownership(self, service: str, section: Section, reference: model.Reference) -> None:
        """Note the keys of a secret's or config's use that a mount of its file cannot honour."""
        if keys := [key for key in ("uid", "gid", "mode") if key in reference]:
            path = self._loaded.model[section][reference["source"]]["file"]
            why = (
                f"{show_path(self._loaded, path)} is mounted from a volume, with the file's own "
                f"owner and mode: set those on the file, and remove {', '.join(keys)}"
            )
            at = self._loaded.place("services", service, section)
            self._notes.append(at.remark(Severity.IGNORED, why))

    def _upload_all(self, paths: Mapping[str, Sequence[Use]], layout: Layout) -> None:
        services = self._loaded.model["services"]
        targets = {name: _list_targets(service) for name, service in services.items()}
        for path, uses in paths.items():
            self._describe_upload(path, layout.uploads[path], uses)
            for use in uses:
                self._upload(path, layout.uploads[path], use, targets[use.name])
        for service in services.values():
            if "volumes" in service:
                service["volumes"] = [mount for mount in service["volumes"] if mount]

    def _describe_upload(self, path: str, files: Sequence[LocalFile], uses: Sequence[Use]) -> None:
        shown = show_path(self._loaded, path)
        if not files:
            brief = "without files, and mounted as an empty directory"
            self._lines.append(Remark(f"{shown} {EMPTY_MOUNT}", brief, shown))
            return
        is_eligible = is_within(path, self._folder) and not self._is_private(path)
        has_explicit_rw = any(use.mount.get("read_only") is False for use in uses)
        would_rw_help = is_eligible and not has_explicit_rw
        is_written = not all(use.mount.get("read_only") for use in uses)
        size = size_text(sum(len(file.data) for file in files))
        line = f"{shown} is uploaded ({size}), and is read-only"
        brief = "uploaded, and read-only"
        if is_written:
            advice_for_writers = _FOR_WRITES if would_rw_help else FOR_DATA
            advice = f"{advice_for_writers}; if not, add :ro"
            line += f". {advice}"
            brief += f" ({advice[0].lower()}{advice[1:]})"
        self._lines.append(Remark(line, brief, shown))
        self._lines += [Remark(f"  {shown}/{file.name}") for file in files if file.name]

    def _upload(self, path: str, files: Sequence[LocalFile], use: Use, targets: set[str]) -> None:
        """Replace a mount by the secrets and configs of its files.

        `targets` are the targets of all the service's mounts, secrets and configs.  A file is
        skipped if a deeper target hides it.  The mount of a folder becomes a tmpfs.  The mount of a
        single file is cleared to an empty dict, which the caller removes.
        """
        target = get_target(use.mount)
        for file in files:
            file_target = posixpath.normpath(posixpath.join(target, file.name))
            covering = (
                other for other in (file_target, *list_ancestors(file_target)) if other in targets
            )
            nearest_target = next(covering, target)
            if nearest_target == target:
                source = posixpath.join(path, file.name).rstrip("/")
                self._add_payload(use.service, source, file, file_target)
        # A file has an empty name only if it is mounted by itself.
        is_folder = not files or files[0].name
        mode = self._choose_mode(path, use) if is_folder else None
        cast("dict[str, object]", use.mount).clear()
        if is_folder:
            # The read-only tmpfs hides the image's files at the target, as a bind mount would.
            use.mount.update({"type": "tmpfs", "target": target, "read_only": True})
        if mode is not None:
            use.mount["tmpfs"] = {"mode": mode}

    def _add_payload(self, service: model.Service, path: str, file: LocalFile, target: str) -> None:
        kind = classify_upload(file)
        name = name_upload(self._stack, self._folder, path)
        self._data[path] = file.data or _EMPTY_TEMPLATE
        entry: model.FileObject = (
            {"file": path} if file.data else {"file": path, "template_driver": "golang"}
        )
        self._loaded.model[SECTIONS[kind]][name] = entry
        reference: model.Reference = {"source": name, "target": target}
        if kind == "secret":
            reference |= {"uid": str(file.uid), "gid": str(file.gid), "mode": file.mode & 0o550}
        else:
            is_executable = file.mode & 0o100
            reference["mode"] = 0o555 if is_executable else 0o444
        service.setdefault(SECTIONS[kind], []).append(reference)


def _list_targets(service: model.Service) -> set[str]:
    """Return the targets of a service's mounts, secrets and configs."""
    payloads = (use for section in SECTIONS.values() for use in service.get(section, ()))
    return {
        *map(get_target, service.get("volumes", ())),
        *(use.get("target", "") for use in payloads),
    }
