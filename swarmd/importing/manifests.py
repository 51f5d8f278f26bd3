"""The Kubernetes objects of an import, and the pods that they define.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

import base64
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import NamedTuple

from swarmd.importing.fields import Field
from swarmd.importing.stack import Section, Stack, inert, size

#: The suffixes of a quantity: decimal ones from `n` (nano) to `E` (exa), and binary ones from `Ki`.
_UNITS = {
    **{unit: Fraction(1000) ** power for power, unit in enumerate([*"num", "", *"kMGTPE"], -3)},
    **{f"{unit}i": Fraction(1024) ** power for power, unit in enumerate("KMGTPE", 1)},
}


class Neighbours:
    """The objects of one namespace, indexed, because each workload looks for others."""

    def __init__(self, objects: Sequence[Field], volumes: Sequence[Field] = ()) -> None:
        #: the PersistentVolumes, which belong to no namespace
        self.volumes = volumes
        #: The objects by kind and name. Of several with the same key, the first wins.
        self.named: dict[tuple[str, str], Field] = {
            identity(manifest): manifest for manifest in reversed(objects)
        }
        self.stateful_sets = [
            manifest for manifest in objects if manifest["kind"].text() == "StatefulSet"
        ]
        namespaces = (manifest["metadata.namespace"].text() for manifest in objects)
        #: The name of the namespace. It is empty if none of the objects names it.
        self.namespace = next(filter(None, namespaces), "")


@dataclass
class Pod:
    """A workload's pod template, and the services that it becomes."""

    stack: Stack
    neighbours: Neighbours
    owner: Field
    template: Field
    #: the service of the first container, which owns the network
    main: Section
    sidecars: list[Section] = field(default_factory=list)

    @property
    def spec(self) -> Field:
        """The pod spec."""
        return self.template["spec"]

    @property
    def mode(self) -> str:
        """The mode of its services."""
        return str(self.main.at("deploy").get("mode", "replicated"))

    @property
    def namespace(self) -> str:
        """The pod's namespace, which may be named only by other objects of the input."""
        return self.neighbours.namespace or namespace(self.owner)

    def find(self, kind: str, name: str) -> Field | None:
        """An object in the pod's namespace."""
        return self.neighbours.named.get((kind, name))

    def ask_for(self, kind: str, name: str, source: Field) -> None:
        """Leave out a field that refers to an object that the input lacks."""
        source.left_out(f"the {kind} {name} is not in the input")
        self.stack.steps.append(f"Import again together with the {inert(kind)} {inert(name)}.")

    def security(self, container: Field, key: str) -> Field:
        """A field of the container's security context, or else of the pod's."""
        return container[f"securityContext.{key}"] or self.spec[f"securityContext.{key}"]

    def has_labels(self, labels: dict[str, str]) -> bool:
        """Whether a selector matches; an empty one matches nothing."""
        return bool(labels) and labels.items() <= self.template["metadata.labels"].pairs().items()

    def port(self, reference: Field) -> int:
        """The number of a port that is given by number or name; 0 if the name is unknown."""
        if not isinstance(reference.value, str):
            return reference.count()
        if re.fullmatch("[0-9]{1,5}", reference.value):
            return int(reference.value)
        for container in (*self.spec["containers"].each(), *self.spec["initContainers"].each()):
            for port in container["ports"].each():
                if port["name"].text() == reference.value:
                    return port["containerPort"].count()
        return 0


class Pods:
    """The pods of one namespace, indexed by name and by label."""

    def __init__(self, pods: Sequence[Pod]) -> None:
        self._all = pods
        self.names = {pod.main.name for pod in pods}
        #: The pods by the kind and name of their workloads.
        self.owned: dict[tuple[str, str], Pod] = {
            identity(pod.owner): pod for pod in reversed(pods)
        }
        self._labelled: dict[tuple[str, str], list[Pod]] = {}
        for pod in pods:
            for label in pod.template["metadata.labels"].pairs().items():
                self._labelled.setdefault(label, []).append(pod)

    def __iter__(self) -> Iterator[Pod]:
        return iter(self._all)

    def candidates(self, labels: Field) -> Sequence[Pod]:
        """Return the pods that carry the rarest of these labels, or all pods if there is no label."""
        pods_per_label = (self._labelled.get(label, []) for label in labels.pairs().items())
        return min(pods_per_label, key=len, default=self._all)


class _Identity(NamedTuple):
    kind: str
    name: str


def identity(manifest: Field) -> _Identity:
    """Return the object's kind and name."""
    name = manifest["metadata.name"] or manifest["metadata.generateName"]
    return _Identity(manifest["kind"].text(), name.text())


def namespace(manifest: Field) -> str:
    """The object's namespace."""
    return manifest["metadata.namespace"].text() or "default"


def data_of(manifest: Field) -> dict[str, tuple[Field, bytes]]:
    """The decoded entries of a ConfigMap or Secret."""
    is_secret = manifest["kind"].text() == "Secret"
    encoded, plain = ("data", "stringData") if is_secret else ("binaryData", "data")
    entries = {}
    for key, entry in manifest[encoded].entries().items():
        try:
            entries[key] = entry, base64.b64decode("".join(entry.text().split()), validate=True)
        except ValueError:
            raise entry.error(f"is not base64: encode it, or move it to {plain}") from None
    for key, entry in manifest[plain].entries().items():
        entries[key] = entry, entry.text().encode(errors="replace")
    return entries


def quantity(source: Field) -> float:
    """Parse a quantity such as `100m` or `64Mi`."""
    match = re.fullmatch(r"(\d{0,19}\.?\d{1,19}(?:[eE][-+]?\d{1,2})?)(\w*)", source.text("0"))
    if match is None or match[2] not in _UNITS:
        raise source.error("must be a quantity such as 500m or 64Mi")
    return float(Fraction(match[1]) * _UNITS[match[2]])


def pod_count(source: Field, whole: int) -> float:
    """Parse a number of pods, or a percentage of `whole`. The default is 25%."""
    match = re.fullmatch("([0-9]{1,9})(%?)", source.text("25%"))
    if match is None:
        raise source.error("must be a count or a percentage")
    number = int(match[1])
    is_percentage = bool(match[2])
    return number * whole / 100 if is_percentage else number


def memory(source: Field) -> str:
    """A quantity of bytes, as a Compose size."""
    return size(math.ceil(quantity(source)))
