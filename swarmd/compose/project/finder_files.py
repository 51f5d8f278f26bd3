"""Keeps the `.DS_Store` files that deployed services have among their uploads.

Such files are never sent.  But dropping one from a deployed spec would replace the service's
tasks for nothing.
"""

import copy
import posixpath
from collections.abc import Mapping
from dataclasses import replace

from swarmd.compose import api, model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.payloads import SECTIONS
from swarmd.model.storage.folders import FINDER_FILE
from swarmd.model.storage.writers import is_within


def keep_finder_files(
    loaded: Loaded, stack: str, deployed: Mapping[str, api.ServiceSpec]
) -> Loaded:
    """Add the `.DS_Store` files of deployed services to a project whose mounts are uploads already."""
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for name, service in loaded.model["services"].items():
        spec = deployed.get(name_in(stack, name))
        container = spec["TaskTemplate"].get("ContainerSpec", {}) if spec else {}
        uses = {"secrets": container.get("Secrets", []), "configs": container.get("Configs", [])}
        for section in SECTIONS.values():
            for reference in uses[section]:
                source = reference.get("SecretName") or reference["ConfigName"]
                file = reference.get("File") or {}
                is_upload = source.startswith(f"{stack}_file.")
                if is_upload and _is_kept_finder_file(service, file.get("Name", "")):
                    loaded.model[section][source] = {"external": True, "name": source}
                    use: model.Reference = {"source": source, "target": file["Name"]}
                    use |= {"uid": file["UID"], "gid": file["GID"], "mode": file["Mode"]}
                    service.setdefault(section, []).append(use)
    return loaded


def _is_kept_finder_file(service: model.Service, target: str) -> bool:
    """Return whether `target` is a `.DS_Store` whose nearest mount is still an uploaded folder."""
    if posixpath.basename(target) != FINDER_FILE:
        return False
    payload_targets = (
        use.get("target") for section in SECTIONS.values() for use in service.get(section, [])
    )
    if any(path and is_within(target, path) for path in payload_targets):
        return False
    mounts = {posixpath.normpath(m.get("target", "")): m for m in service.get("volumes", ())}
    nearest = max((path for path in mounts if is_within(target, path)), key=len, default="")
    mount = mounts.get(nearest, {})
    return mount.get("type") == "tmpfs" and bool(mount.get("read_only"))
