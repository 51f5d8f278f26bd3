"""Translates the volume mounts of a Kubernetes container.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

import posixpath
import re
import shlex

from swarmd.importing.claims import ask_data, storage_of
from swarmd.importing.fields import Field
from swarmd.importing.losses import TOKEN_PATH
from swarmd.importing.manifests import Pod, data_of, identity, namespace, quantity
from swarmd.importing.stack import Section, Stack, hashed, inert
from swarmd.model import settings

#: Maps the key of a reference to the kind of object it names, and to the section of the stack.
_PAYLOADS = {"configMap": ("ConfigMap", "configs"), "secret": ("Secret", "secrets")}
#: Leaves room for the stack's name within the 64 characters of a secret's name.
_NAME_LENGTH = 44
_PROPAGATIONS = {"HostToContainer": "rslave", "Bidirectional": "rshared"}
#: Images normally let everybody write to these directories, and a new volume gets the permissions
#: that its directory has in the image.
_WORLD_WRITABLE = ("/tmp", "/var/tmp")  # noqa: S108 - in containers


def _find_volume(pod: Pod, mount: Field) -> Field:
    name = mount["name"].required()
    for volume in (*pod.owner["spec.volumeClaimTemplates"].each(), *pod.spec["volumes"].each()):
        if (volume["name"] or volume["metadata.name"]).text() == name:
            return volume
    raise mount["name"].error(f"refers to the volume {name}, which the pod lacks: declare it")


def _has_files(volume: Field) -> bool:
    """Return whether the volume is a ConfigMap, a Secret or a projected volume."""
    return any(volume[key] for key in (*_PAYLOADS, "projected"))


def mounts_only_files(pod: Pod, container: Field) -> bool:
    """Whether the container mounts nothing but ConfigMaps and Secrets."""
    return all(_has_files(_find_volume(pod, mount)) for mount in container["volumeMounts"].each())


def translate_mounts(pod: Pod, container: Field, service: Section) -> None:
    """Add the container's volumes, configs and secrets to its service."""
    for mount in container["volumeMounts"].each():
        volume = _find_volume(pod, mount)
        target = posixpath.join("/", mount["mountPath"].required())
        if target.endswith(TOKEN_PATH):
            for part in (mount, volume):
                part.left_out("there is no Kubernetes API")
            continue
        _report_mount(pod, service, mount, target)
        (volume["name"] or volume["metadata.name"]).to("mounts")
        if not _has_files(volume):
            _mount_directory(pod, service, mount, volume, target)
        elif _is_config_directory(pod, mount, volume):
            # Kubernetes mounts the whole directory, which hides the image's files in it.
            # A tmpfs does the same.  Secrets get none: their directories often have mode 0700 in
            # the image, and an old runc would give that mode to the tmpfs, which belongs to root.
            service.mount("tmpfs", "", target, tmpfs={"mode": 0o755})
            mount["mountPath"].to(f"a tmpfs at {target} with the files in it")
        for source in volume["projected.sources"].each() or [volume]:
            for prefix in _PAYLOADS:
                if source[prefix]:
                    _mount_files(pod, service, mount, source[prefix], prefix, target)


def _is_config_directory(pod: Pod, mount: Field, volume: Field) -> bool:
    name = volume["configMap.name"].text()
    return bool(name and pod.find("ConfigMap", name)) and not mount["subPath"].text()


def _report_mount(pod: Pod, service: Section, mount: Field, target: str) -> None:
    for key in ("name", "mountPath", "readOnly", "subPath"):
        mount[key].to(f"a mount at {target}")
    if mount["subPathExpr"].left_out("a mount's source cannot use variables").text():
        pod.stack.steps.append(
            f"Check the mount at {inert(target)} of {service.name}: it now shows the whole volume."
        )


def _mount_directory(pod: Pod, service: Section, mount: Field, volume: Field, target: str) -> None:
    stack = pod.stack
    subpath = posixpath.normpath(f"/{mount['subPath'].text()}").lstrip("/")
    name = (pod.main.name, mount["name"].text())
    kind = "volume"
    source = ""
    options = dict[str, object]()
    claim = volume["persistentVolumeClaim.claimName"]
    storage = (claim and storage_of(pod, claim)) or volume
    if path := (storage["hostPath.path"] or storage["local.path"]).to("a bind mount").text():
        kind = "bind"
        source = posixpath.normpath(posixpath.join(path, subpath))
        options["bind"] = _bind_options(mount, storage)
    elif storage["nfs"]:
        words = (claim.text(),) if claim else name
        volume_namespace = pod.namespace if claim else ""
        source = stack.volume(*words, subpath, namespace=volume_namespace)
        stack.top.at("volumes")[source]["driver_opts"] = _nfs_options(storage, subpath)
    elif volume["metadata"]:  # it is one of a StatefulSet's volumeClaimTemplates
        source = stack.volume(*name, subpath)
        options["per"] = "slot"
        _record_subpath(stack, name, subpath)
        pod.main.at("deploy.labels")[settings.STICKY] = "yes"  # also for a sidecar's volume
        volume["spec"].left_out("a local volume has no size, class or access mode")
    elif claim:
        source = stack.volume(claim.text(), subpath, namespace=pod.namespace)
        _record_subpath(stack, ("claim", pod.namespace, claim.text()), subpath)
        _keep_with_claim(pod, claim)
        _ask_slot_volume(pod, claim.text(), source)
        ask_data(pod, claim.text(), source)
    elif volume.entries().keys() - {"name", "emptyDir"}:
        for item in (mount, volume):
            item.left_out("this type of volume needs Kubernetes")
        stack.steps.append(f"Give {service.name} a volume at {inert(target)}.")
        return
    elif _is_shared(pod, mount):
        source = stack.pod_volume(*name, subpath)
        _record_subpath(stack, name, subpath)
        volume["emptyDir"].to("a volume on disk for each slot; it outlives the tasks")
    else:
        kind, options = _translate_empty_dir(pod, service, volume["emptyDir"], target)
    is_claim_read_only = volume["persistentVolumeClaim.readOnly"].to("read_only").flag()
    is_read_only = (mount["readOnly"].flag() or is_claim_read_only) and bool(source)
    service.mount(kind, source, target, read_only=is_read_only, **options)
    if kind == "volume" and source and not (is_read_only or storage["nfs"]):
        slot_suffix = "" if volume["persistentVolumeClaim"] else "-SLOT"
        _ask_owner(pod, service, source + slot_suffix)


def _nfs_options(storage: Field, subpath: str) -> dict[str, str]:
    nfs = storage["nfs"].to("a volume with NFS options")
    options = [
        f"addr={nfs['server'].required()}",
        *storage["mountOptions"].to("NFS options").texts(),
    ]
    return {
        "type": "nfs",
        "o": ",".join(options) + (",ro" if nfs["readOnly"].flag() else ""),
        "device": ":" + posixpath.join(nfs["path"].required(), subpath),
    }


def _record_subpath(stack: Stack, volume: tuple[str, ...], subpath: str) -> None:
    """Record a subPath, which becomes a volume of its own. Add a step if it overlaps another."""
    subpaths = stack.volume_parts.setdefault(volume, set())
    for other in sorted(subpaths - {subpath}):
        outer, inner = sorted((subpath, other))
        if not outer or inner.startswith(f"{outer}/"):
            stack.steps.append(
                f"The subPath {inert(inner)} of {inert(volume[-1])} became a volume of its own. "
                "If mounts must share it, give them one volume and use `volume.subpath`."
            )
    subpaths.add(subpath)


def _bind_options(mount: Field, volume: Field) -> dict[str, object]:
    options: dict[str, object] = {}
    kind = volume["hostPath.type"].to("a bind mount").text()
    if volume["hostPath"] and kind in ("", "DirectoryOrCreate"):
        options["create_host_path"] = True
    if propagation := _PROPAGATIONS.get(mount["mountPropagation"].to("bind.propagation").text()):
        options["propagation"] = propagation
    return options


def _translate_empty_dir(
    pod: Pod, service: Section, empty: Field, target: str
) -> tuple[str, dict[str, object]]:
    """The type and options of the mount for an emptyDir that one container uses."""
    if empty["medium"].text() == "Memory":
        limit = empty.to("a tmpfs mount")["sizeLimit"]
        return "tmpfs", {"tmpfs": limit and {"size": int(quantity(limit))}}
    empty.to("an anonymous volume without a size limit")
    if _get_non_root_user(service) and posixpath.normpath(target) not in _WORLD_WRITABLE:
        pod.stack.steps.append(
            f"Unless the image of {service.name} has a writable {inert(target)}, "
            "change that mount to `type: tmpfs` and `tmpfs: {mode: 01777}`."
        )
    return "volume", {}


def _get_non_root_user(service: Section) -> str:
    """Return the container's user id, or an empty string if it is unknown or root's."""
    user: str = service.body.get("user", "").partition(":")[0]
    return "" if user == "0" else user


def _ask_owner(pod: Pod, service: Section, volume: str) -> None:
    """Add a step that makes a new volume writable for the container's user.

    Kubernetes does that by itself, but the engine gives the volume the owner that its directory has
    in the image.
    """
    user = _get_non_root_user(service)
    group = pod.spec["securityContext.fsGroup"].count()
    if user or (group and "user" not in service.body):
        # The engine would reset the owner of a volume that is still empty.
        script = f"mkdir -p /v/lost+found; chown -R {user or 0}:{group} /v; chmod g+ws /v"
        pod.stack.steps.append(
            f"If {pod.main.name} cannot write to its volume, run on its node: "
            f"docker run --rm -v STACK_{volume}:/v busybox sh -c {shlex.quote(script)}"
        )


def _is_shared(pod: Pod, mount: Field) -> bool:
    sidecars = [
        container for container in pod.spec["initContainers"].each() if container["restartPolicy"]
    ]
    containers = (*pod.spec["containers"].each(), *sidecars)
    names = [
        other["name"].text()
        for container in containers
        for other in container["volumeMounts"].each()
    ]
    return names.count(mount["name"].text()) > 1


def _keep_with_claim(pod: Pod, claim: Field) -> None:
    if pod.mode == "replicated":
        pod.main.setting(claim, settings.STICKY, "yes")
        pod.main.put("deploy.update_config.order", "stop-first")
    claim.to("an empty local volume; tasks on different nodes do not share it")
    users = pod.stack.volume_users.setdefault((pod.namespace, claim.text()), set())
    users.add(pod.main.name)
    has_several_tasks = pod.mode != "replicated" or pod.main.at("deploy").get("replicas", 1) > 1
    if len(users) > 1 or has_several_tasks:
        pod.stack.steps.append(
            f"Give the volume {inert(claim.text())} a shared driver such as NFS, or constrain its "
            "services to one node."
        )
    if claim_object := pod.find("PersistentVolumeClaim", claim.text()):
        claim_object["spec"].left_out("a local volume has no size, class or access mode")


def _ask_slot_volume(pod: Pod, claim: str, source: str) -> None:
    """Add a step if the claim is one that a StatefulSet makes for a pod, such as `data-db-0`."""
    for stateful_set in pod.neighbours.stateful_sets:
        owner = identity(stateful_set).name
        for template in stateful_set["spec.volumeClaimTemplates"].each():
            name = template["metadata.name"].text()
            if match := re.fullmatch(re.escape(f"{name}-{owner}-") + "([0-9]{1,9})", claim):
                slot = int(match[1]) + 1
                pod.stack.steps.append(
                    f"The volume {inert(source)} of {pod.main.name} starts empty. To reach the "
                    f"data of {inert(owner)}-{match[1]}, give it the `name` of the volume "
                    f"{inert(name)} of slot {slot} of {inert(owner)} (see `docker volume ls`), "
                    f"and constrain {pod.main.name} to that node."
                )


def _mount_files(
    pod: Pod, service: Section, mount: Field, source: Field, prefix: str, target: str
) -> None:
    """Mount each key of a ConfigMap or Secret as a config or secret of its own."""
    kind, section = _PAYLOADS[prefix]
    owner = (source["secretName"] or source["name"]).to(section).required()
    manifest = pod.find(kind, owner)
    is_optional = source["optional"].to(section).flag()
    if manifest is None:
        for part in (mount, source):
            if is_optional:
                part.left_out(f"the optional {kind} {owner} is not in the input")
            else:
                pod.ask_for(kind, owner, part)
        return
    data = data_of(manifest)
    default_mode = source["defaultMode"] or _find_volume(pod, mount)["projected.defaultMode"]
    default_mode.to(section)
    files = [
        (item["key"].required(), item["path"].required(), item["mode"] or default_mode)
        for item in source["items"].to(section).each()
    ]
    if not files:  # without `items`, each key is mounted under its own name
        files = [(key, key, default_mode) for key in data]
    for key, path, mode in files:
        relative_path = posixpath.relpath(f"/{path}", f"/{mount['subPath'].text()}")
        if relative_path.split("/")[0] == ".." or (is_optional and key not in data):
            continue
        if key not in data:
            raise source["items"].error(f"names the key {key}: add it to the {kind} {owner}")
        entry, content = data[key]
        file_target = posixpath.normpath(posixpath.join(target, relative_path))
        if not content:
            entry.to(f"a mount of /dev/null, because {section} cannot be empty")
            service.mount("bind", "/dev/null", file_target, read_only=True)
            continue
        name = _payload_name(namespace(manifest), owner, key)
        pod.stack.payload(section, name, content)
        entry.to(f"the {section[:-1]} {name}")
        service.add(section, {"source": name, "target": file_target, **_permissions(pod, mode)})


def _permissions(pod: Pod, mode: Field) -> dict[str, str]:
    """Return a file's mode and group. Kubernetes lets the pod's `fsGroup` read every file."""
    if mode and (group := pod.spec["securityContext.fsGroup"]):
        return {"mode": f"0{mode.count() | 0o440:o}", "gid": group.text()}
    return {"mode": f"0{mode.count():o}"} if mode else {}


def _payload_name(space: str, owner: str, key: str) -> str:
    """Return a unique name for one key of a ConfigMap or Secret.

    Kubernetes names have no `_`, so joining with it is unambiguous. A name that has to be changed,
    or is not in the default namespace, gets a hash.
    """
    name = f"{owner}_{key}"
    is_valid = re.fullmatch("[a-z0-9][a-z0-9_.-]*[a-z0-9]", name) and len(name) <= _NAME_LENGTH
    if is_valid and space == "default":
        return name
    return hashed(name, (space, name), _NAME_LENGTH)
