"""Translates the variables and volume mounts of a Kubernetes container."""

import hashlib
import json
import posixpath
import re

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, data_of, namespace, quantity
from swarmd.importing.stack import Section, literal, slug
from swarmd.model import settings

#: The prefix of a reference's key → the kind that it refers to, and the section of the stack.
_PAYLOADS = {"configMap": ("ConfigMap", "configs"), "secret": ("Secret", "secrets")}
#: Leaves room for the stack's name within the 64 characters of a secret's name.
_NAME_LENGTH = 44


class ContainerVariables:
    """Translates a container's environment when it is constructed."""

    def __init__(self, pod: Pod, container: Field, service: Section) -> None:
        self._pod, self._service = pod, service
        #: the values that are known now and are not secret
        self._known: dict[str, str] = {}
        self._secret: dict[str, str] = {}
        self._declared = {one["name"].text() for one in container["env"].each()}
        for source in container["envFrom"].each():
            self._add_all(source)
        for variable in container["env"].each():
            self._add(variable)
        if self._secret:
            text = "".join(f"{name}={_one_line(value)}\n" for name, value in self._secret.items())
            service.put("env_file", [pod.stack.file(f"{service.name}.env", text.encode())])

    def expand(self, text: str, source: Field) -> str:
        """Replace `$(NAME)` as Kubernetes does, where the value is known."""

        def value(match: re.Match[str]) -> str:
            name = match[1]
            if name is None or name in self._known:
                source.to("the same text with variables expanded")
                return self._known[name] if name else "$"
            if name in self._secret or name in self._declared:
                self._pod.stack.steps.append(
                    f"Replace $({name}) in {self._service.name}: let a shell expand the variable."
                )
            return match[0]

        return re.sub(r"\$\$|\$\(([\w.-]+)\)", value, text)

    def _set(self, name: str, value: str) -> None:
        self._known[name] = value
        self._service.at("environment")[name] = literal(value)

    def _take(self, kind: str, name: str, entry: Field, data: bytes) -> None:
        text = data.decode(errors="replace")
        if kind == "Secret":
            self._known.pop(name, None)
            self._service.body.get("environment", {}).pop(name, None)
            self._secret[name] = literal(text)
            entry.to("a variable in an env_file; `service inspect` shows its value")
        else:
            self._set(name, text)
            entry.to("environment")

    def _add_all(self, source: Field) -> None:
        for prefix, (kind, _) in _PAYLOADS.items():
            if not (name := source[f"{prefix}Ref.name"].text()):
                continue
            if found := self._pod.find(kind, name):
                for key, entry in data_of(found).items():
                    self._take(kind, source["prefix"].text() + key, *entry)
                source.to("environment")
            else:
                _missing(self._pod, source, kind, name)

    def _add(self, variable: Field) -> None:
        name, source = variable["name"].required(), variable["valueFrom"]
        if not source:
            variable["name"].kept("environment")
            value = variable["value"].kept("environment")
            self._set(name, self.expand(value.text(), value))
            return
        variable.to("environment")
        for prefix, (kind, _) in _PAYLOADS.items():
            if reference := source[f"{prefix}KeyRef"]:
                found = self._pod.find(kind, reference["name"].text())
                if found and (entry := data_of(found).get(reference["key"].text())):
                    self._take(kind, name, *entry)
                else:
                    self._pod.stack.ask_variable(self._service, name, variable)
                return
        templates = {
            "metadata.name": self._pod.main.body.get("hostname", "{{.Task.Name}}"),
            "metadata.uid": "{{.Task.ID}}",
            "spec.nodeName": "{{.Node.Hostname}}",
        }
        path = source["fieldRef.fieldPath"].text()
        if path == "metadata.namespace":
            self._set(name, namespace(self._pod.owner))
        elif path in templates:
            self._service.at("environment")[name] = templates[path]
        else:
            variable.left_out(f"no template gives this value: set {name} in the entrypoint")


def _one_line(value: str) -> str:
    """An env_file has no escapes, so templates stand for line breaks."""
    return re.sub(r"\{?[\r\n]+", lambda match: "{{" + json.dumps(match[0]) + "}}", value)


def _missing(pod: Pod, source: Field, kind: str, name: str) -> None:
    source.left_out(f"the {kind} {name} is not in the input")
    pod.stack.steps.append(f"Import again together with the {kind} {name}.")


def _volume(pod: Pod, mount: Field) -> Field:
    name = mount["name"].required()
    for volume in (*pod.owner["spec.volumeClaimTemplates"].each(), *pod.spec["volumes"].each()):
        if (volume["name"] or volume["metadata.name"]).text() == name:
            return volume
    raise mount["name"].error(f"refers to the volume {name}, which the pod lacks: declare it")


def _has_files(volume: Field) -> bool:
    return any(volume[key] for key in (*_PAYLOADS, "projected"))


def mounts_only_files(pod: Pod, container: Field) -> bool:
    """Whether the container mounts nothing but ConfigMaps and Secrets."""
    return all(_has_files(_volume(pod, mount)) for mount in container["volumeMounts"].each())


def translate_mounts(pod: Pod, container: Field, service: Section) -> None:
    """Add the container's volumes, configs and secrets to its service."""
    for mount in container["volumeMounts"].each():
        volume = _volume(pod, mount)
        target = posixpath.join("/", mount["mountPath"].required())
        for key in ("name", "mountPath", "readOnly", "subPath"):
            mount[key].to(f"a mount at {target}")
        (volume["name"] or volume["metadata.name"]).to("mounts")
        if not _has_files(volume):
            _directory(pod, service, mount, volume, target)
        for source in volume["projected.sources"].each() or [volume]:
            for prefix in _PAYLOADS:
                if source[prefix]:
                    _files(pod, service, mount, source[prefix], prefix, target)


def _directory(pod: Pod, service: Section, mount: Field, volume: Field, target: str) -> None:
    stack, part = pod.stack, mount["subPath"].text()
    name = f"{pod.main.name}-{mount['name'].text()}-{part}"
    kind, source, options = "volume", "", dict[str, object]()
    if path := volume["hostPath.path"].to("a bind mount").text():
        kind, source = "bind", posixpath.normpath(posixpath.join(path, part))
        if volume["hostPath.type"].to("a bind mount").text() in ("", "DirectoryOrCreate"):
            options["bind"] = {"create_host_path": True}
    elif volume["metadata"]:
        source, options["per"] = stack.volume(name), "slot"
        pod.main.at("deploy.labels")[settings.STICKY] = "yes"  # also for a sidecar's volume
        volume["spec"].left_out("a local volume has no size, class or access mode")
    elif claim := volume["persistentVolumeClaim.claimName"]:
        source = stack.volume(f"{claim.text()}-{part}")
        _keep_with_claim(pod, claim)
    elif nfs := volume["nfs"].to("a volume with NFS options"):
        source = stack.volume(name)
        stack.top.at("volumes")[source]["driver_opts"] = {
            "type": "nfs",
            "o": f"addr={nfs['server'].required()}" + ",ro" * nfs["readOnly"].flag(),
            "device": ":" + posixpath.join(nfs["path"].required(), part),
        }
    elif volume.entries().keys() - {"name", "emptyDir"}:
        for one in (mount, volume):
            one.left_out("this type of volume needs Kubernetes")
        stack.steps.append(f"Give {service.name} a volume at {target}.")
        return
    elif _is_shared(pod, mount):
        source = stack.pod_volume(name)
        volume["emptyDir"].to("a volume on disk for each slot; it outlives the tasks")
    elif volume["emptyDir.medium"].text() == "Memory":
        kind, limit = "tmpfs", volume["emptyDir"].to("a tmpfs mount")["sizeLimit"]
        options["tmpfs"] = limit and {"size": int(quantity(limit))}
    else:
        volume["emptyDir"].to("an anonymous volume without a size limit")
    is_read_only = mount["readOnly"].flag() and bool(source)
    service.mount(kind, source, target, read_only=is_read_only, **options)


def _is_shared(pod: Pod, mount: Field) -> bool:
    sidecars = [one for one in pod.spec["initContainers"].each() if one["restartPolicy"]]
    containers = (*pod.spec["containers"].each(), *sidecars)
    names = [one["name"].text() for each in containers for one in each["volumeMounts"].each()]
    return names.count(mount["name"].text()) > 1


def _keep_with_claim(pod: Pod, claim: Field) -> None:
    if pod.mode == "replicated":
        pod.main.setting(claim, settings.STICKY, "yes")
        pod.main.put("deploy.update_config.order", "stop-first")
    claim.to("an empty local volume; tasks on different nodes do not share it")
    if found := pod.find("PersistentVolumeClaim", claim.text()):
        found["spec"].left_out("a local volume has no size, class or access mode")


def _files(
    pod: Pod, service: Section, mount: Field, source: Field, prefix: str, target: str
) -> None:
    """Mount each key of a ConfigMap or Secret as a config or secret of its own."""
    kind, section = _PAYLOADS[prefix]
    owner = (source["secretName"] or source["name"]).to(section).required()
    found = pod.find(kind, owner)
    if found is None:
        for one in (mount, source):
            _missing(pod, one, kind, owner)
        return
    data, default = data_of(found), source["defaultMode"].to(section)
    files = [
        (item["key"].required(), item["path"].required(), item["mode"] or default)
        for item in source["items"].to(section).each()
    ] or [(key, key, default) for key in data]
    for key, path, mode in files:
        below = posixpath.relpath(f"/{path}", f"/{mount['subPath'].text()}")
        if below.split("/")[0] == "..":
            continue
        if key not in data:
            raise source["items"].error(f"names the key {key}: add it to the {kind} {owner}")
        entry, content = data[key]
        if not content:
            entry.left_out(f"{section} cannot be empty")
            continue
        name = _payload_name(namespace(found), owner, key)
        pod.stack.payload(section, name, content)
        entry.to(f"the {section[:-1]} {name}")
        use = {"source": name, "target": posixpath.normpath(posixpath.join(target, below))}
        service.add(section, use | ({"mode": f"0{mode.count():o}"} if mode else {}))


def _payload_name(space: str, owner: str, key: str) -> str:
    """A unique name: Kubernetes names have no `_`, and a changed name gets a hash."""
    name = f"{owner}_{key}"
    is_valid = re.fullmatch("[a-z0-9][a-z0-9_.-]*[a-z0-9]", name) and len(name) <= _NAME_LENGTH
    if is_valid and space == "default":
        return name
    digest = hashlib.sha256(ascii((space, name)).encode()).hexdigest()[:6]
    return f"{slug(name)[: _NAME_LENGTH - 7]}-{digest}"
