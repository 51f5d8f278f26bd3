"""The stack that an import builds, and the translations that all systems share.

The input is read through `Field` objects.  Their methods `.kept(where)`, `.to(what)` and
`.left_out(why)` convert nothing: they write the field's line in the *report*, which tells the user
what became of each field, and they return the field (see `fields`).  A *step* is an instruction that
the user has to follow before deploying.  The steps are printed at the top of the stack file.
"""

import copy
import hashlib
import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from string import punctuation
from typing import Any
from urllib.parse import quote

from swarmd.errors import InvalidArgumentError
from swarmd.importing.fields import Field, Table
from swarmd.model.containers.container_options import NO_OPTIONS, with_label
from swarmd.model.limits import payload_problem
from swarmd.model.names import NAMESPACE_LABEL, is_image
from swarmd.model.scheduling.constraints import parse
from swarmd.model.settings import PORT_MAP

_STACK_NAME = f'{{{{index .Service.Labels "{NAMESPACE_LABEL}"}}}}'
#: Leaves room for the stack's name within the 63 characters of a service's name.
_SERVICE_NAME_LENGTH = 48
_HASH_LENGTH = 6
#: The prefix of the variables that are taken from the deploying shell. It keeps the input from
#: choosing which of the user's variables a container gets.
_SHELL_PREFIX = "IMPORTED_"
#: A template that expands to nothing.  It stands for the value of an empty variable, because
#: `stack deploy` would fill a really empty one from its shell.
EMPTY = '{{""}}'


@dataclass(frozen=True)
class ShellVariable:
    """A value that `stack deploy` takes from a variable of its shell."""

    name: str


@dataclass(frozen=True)
class Target:
    """The scheme, port, path and headers of an HTTP or TCP health check."""

    scheme: str
    #: The port is 0 if the container does not declare it.
    port: int
    path: str = ""
    headers: tuple[str, ...] = ()

    @property
    def absolute_path(self) -> str:
        """The path with its leading slash."""
        return "/" + self.path.removeprefix("/")


class Section:
    """A mapping of the stack file, such as a service.  Paths are dotted."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        self.body: dict[str, Any] = {}
        #: Maps the port and protocol that clients connect to onto the container's port.
        self._targets: dict[tuple[int, str], int] = {}

    def at(self, path: str) -> dict[str, Any]:
        """The mapping at the path, created if necessary."""
        mapping = self.body
        for key in filter(None, path.split(".")):
            mapping = mapping.setdefault(key, {})
        return mapping

    def put(self, path: str, value: object) -> None:
        """Set a value."""
        parent, _, key = path.rpartition(".")
        self.at(parent)[key] = value

    def add(self, path: str, value: object) -> None:
        """Append to a list, unless it has the value already."""
        parent, _, key = path.rpartition(".")
        values = self.at(parent).setdefault(key, [])
        if value not in values:
            values.append(value)

    def copy(self, source: Field, table: Table) -> Section:
        """Translate the fields that the table lists."""
        for key, (path, read) in table.items():
            source_field = source[key]
            if not source_field:
                continue
            value = read(source_field)
            if value not in ([], {}):
                self.put(path, value)
                if value == source_field.value:
                    source_field.kept(path)
                else:
                    source_field.to(path)
        return self

    def setting(self, source: Field, label: str, value: object) -> None:
        """Translate a field to one of swarmd's settings, which are labels of the service."""
        self.at("deploy.labels")[label] = str(value)
        source.to(f"the label {label}")

    def probe(self, source: Field, label: str, target: Target, **options: object) -> None:
        """Translate a field to a probe label, or leave it out if a manager would refuse it."""
        url = f"{target.scheme}://:{target.port}"
        if target.scheme != "tcp":
            url += quote(target.absolute_path, punctuation)
        settings = [f"{name.replace('_', '-')}={value}" for name, value in options.items()]
        headers = [f"header={header}" for header in target.headers]
        text = shlex.join([url, *settings, *headers])
        try:
            with_label(NO_OPTIONS, label, text)
        except InvalidArgumentError:  # not shown, because its message quotes the input
            why = "its protocol, path, headers or times are not valid for a probe"
            source.left_out(why if target.port else "its port is not declared")
        else:
            self.at("labels")[label] = text
            source.to(f"the container label {label}")

    def constrain(self, source: Field, *expressions: str) -> None:
        """Translate a field to constraints, or leave it out if the scheduler would refuse one."""
        try:
            for expression in expressions:
                parse(expression)
        except InvalidArgumentError as error:
            source.left_out(str(error))
            return
        for expression in expressions:
            self.add("deploy.placement.constraints", expression)
        source.to(f"the constraint {' and '.join(expressions)}")

    def mount(self, kind: str, source: str, target: str, **options: object) -> None:
        """Add a mount; options that are false or empty are omitted."""
        mount = {"type": kind, "source": source, "target": target, **options}
        self.add("volumes", {key: value for key, value in mount.items() if value})

    def publish(
        self, target: int, published: int, protocol: str, mode: str = "ingress", host_ip: str = ""
    ) -> None:
        """Publish a port; with 0, the swarm chooses the number."""
        port = {"target": target, "published": published, "protocol": protocol.lower()}
        port["host_ip"] = host_ip
        self.add("ports", {key: value for key, value in port.items() if value} | {"mode": mode})

    def map_port(self, port: int, target: int, protocol: str) -> bool:
        """Map a port of the virtual IP to `target`. Return False if that is impossible."""
        if protocol not in ("tcp", "udp"):
            return port == target
        if self._targets.setdefault((port, protocol), target) != target:
            return False
        if port != target:
            self.at("deploy.labels")[PORT_MAP] = ",".join(
                f"{outer}:{inner}/{kind}".removesuffix("/tcp")
                for (outer, kind), inner in self._targets.items()
                if outer != inner
            )
        return True

    def alias(self, names: Iterable[str]) -> None:
        """Give a service more names in the stack's network."""
        for name in names:
            if name != self.name:
                self.add("networks.default.aliases", name)

    def follow(self, main: Section) -> None:
        """Make this service a sidecar of `main`: one task beside each task of `main`, in its network."""
        self.put("network_mode", f"service:{main.name}")
        deploy = main.at("deploy")
        is_global = deploy.get("mode") == "global"
        keys = ("mode", "placement") if is_global else ("replicas",)
        for key in keys:
            if key in deploy:
                self.put(f"deploy.{key}", copy.deepcopy(deploy[key]))

    @property
    def is_on_host_network(self) -> bool:
        """Whether the service uses the network of its node."""
        return "host" in self.body.get("networks", ())


@dataclass
class Stack:
    """A stack file, the files that it refers to, and the input that the report covers."""

    #: the directory for `files`, relative to the stack file
    folder: str
    #: whether HTTP and TCP checks become commands, which need tools in the image
    has_network_checks: bool = False
    #: Whether files can be written beside the stack file. They cannot if it is printed.
    has_folder: bool = field(default=True, kw_only=True)
    services: dict[str, Section] = field(default_factory=dict)
    #: The top-level sections: networks, volumes, secrets and configs.
    top: Section = field(default_factory=Section)
    files: dict[str, bytes] = field(default_factory=dict, repr=False)
    #: The objects that the report covers.  Each comes with its translator's table of reasons, which
    #: maps the name of a field that nobody has marked to the report's text on why it is left out.
    objects: list[tuple[Field, Mapping[str, str]]] = field(default_factory=list)
    #: what the user has to do before deploying
    steps: list[str] = field(default_factory=list)
    #: the directory of the stack file, as the user's shell sees it
    directory: str = "."
    #: The services that expect to share the data of each Kubernetes PersistentVolumeClaim, by the
    #: claim's namespace and name.
    volume_users: dict[tuple[str, str], set[str]] = field(default_factory=dict)
    #: For each volume of the old system, the paths inside it that are mounted.
    volume_parts: dict[tuple[str, ...], set[str]] = field(default_factory=dict)
    #: A Kubernetes PersistentVolume need not name its PersistentVolumeClaim.  The import then
    #: matches it to a claim, and notes that claim's namespace here, by the volume's name.
    claimed: dict[str, str] = field(default_factory=dict)
    #: For each key in the stack file's `volumes`, the namespace and the words that identify the
    #: volume in the old system.  It reveals when two volumes would get the same key.
    _volumes: dict[str, tuple[str, ...]] = field(default_factory=dict)
    #: For each variable of the deploying shell, where its value was in the old system.
    _asked: dict[str, str] = field(default_factory=dict)

    def service(self, source: Field, name: str, *, is_derived: bool = True) -> Section:
        """Add a service.  Raises InvalidArgumentError if its name is taken.

        With `is_derived`, a name that is too long is shortened, and ends in a hash.
        """
        if not (name := slug(name)):
            raise source.error("has no Latin letter or digit, which a service needs: rename it")
        if is_derived and len(name) > _SERVICE_NAME_LENGTH:
            name = hashed(name, name, _SERVICE_NAME_LENGTH)
        if name in self.services:
            raise source.error(
                f"gives a second service named {name}: rename it, or import it into another stack"
            )
        source.to(f"the service {name}")
        return self.services.setdefault(name, Section(name))

    def file(self, name: str, data: bytes) -> str:
        """Add a file, and return its path from the stack file."""
        self.files[name] = data
        return f"./{self.folder}/{name}"

    def payload(self, section: str, name: str, data: bytes) -> dict[str, Any]:
        """Declare a secret or config.  Only the text of configs goes into the stack file."""
        kind = section[:-1]  # the singular of "secrets" or "configs"
        if problem := payload_problem(kind, len(data)):
            raise InvalidArgumentError(f"{name}: {problem}. Split it, or put it into a volume")
        text = data.decode(errors="replace")
        if section == "configs" and text.encode() == data:
            entry = {"content": text}
        else:
            entry = {"file": self.file(f"{kind}-{name}", data)}
        self.top.at(section)[name] = entry
        return entry

    def external(self, section: str, name: str, flags: Iterable[str] = ()) -> None:
        """Declare a secret or config whose data is not in the input."""
        self.top.at(section)[name] = {"external": True}
        kind = section[:-1]  # the singular of "secrets" or "configs"
        self.steps.append(f"swarmd {kind} create {shlex.join([*flags, name])} FILE")

    def ask_variable(self, service: Section, name: str, source: Field, origin: str) -> None:
        """Take a variable from the deploying shell.  `origin` says where its value was."""
        shell_name = _shell_name(_SHELL_PREFIX + name)
        # Lengthen the name while it already stands for a value from another origin.
        while self._asked.setdefault(shell_name, origin) != origin:
            shell_name = _shell_name(f"{shell_name}_{service.name}".upper())
        service.at("environment")[name] = ShellVariable(shell_name)
        source.to("environment; the value comes from the shell that deploys")
        self.steps.append(f"export {shell_name}=VALUE  # {inert(origin)}")

    def ask_grants(self, service: Section) -> None:
        """Add a step that tells the user to allow privileged mode or GPUs, if the service needs them.

        A node runs such a task only if its daemon has the matching *grant*, which `--allow` gives.
        """
        for grant in ("privileged", "gpus"):
            if service.body.get(grant):
                self.steps.append(f"Start swarmd on the nodes with `--allow {grant}`.")

    def volume(self, *words: str, namespace: str = "") -> str:
        """Declare the volume that the words identify, and return its key.

        If a different volume has that key already, a hash is appended to the key.
        """
        key = slug("-".join(words)) or "volume"
        identity = (namespace, *words)
        if self._volumes.setdefault(key, identity) != identity:
            key = hashed(key, identity, len(key) + _HASH_LENGTH + 1)
        self.top.at("volumes").setdefault(key, {})
        return key

    def pod_volume(self, *words: str) -> str:
        """Declare a volume that tasks with the same slot number share, and return its key."""
        key = self.volume(*words)
        self.top.at("volumes")[key]["name"] = f"{_STACK_NAME}_{key}-{{{{.Task.Slot}}}}"
        return key

    def use_host_network(self, service: Section) -> None:
        """Put a service into the network of its node."""
        service.put("networks", {"host": None})
        self.top.put("networks.host", {"external": True})


def network_check(source: Field, target: Target) -> list[str] | None:
    """Return the command that runs an HTTP or TCP check, for `--network-checks`.

    The result is None if the check is left out.
    """
    if not target.port:
        source.left_out("its port is not declared")
        return None
    if target.scheme == "tcp":
        return ["CMD-SHELL", f"nc -w 1 127.0.0.1 {target.port} </dev/null"]
    arguments = shlex.quote(f"{target.scheme}://127.0.0.1:{target.port}{target.absolute_path}")
    arguments = "".join(f"--header {shlex.quote(header)} " for header in target.headers) + arguments
    wget = "wget --no-check-certificate" if target.scheme == "https" else "wget"
    return ["CMD-SHELL", f"curl -fsko /dev/null {arguments} || {wget} -qO /dev/null {arguments}"]


def inert(text: str) -> str:
    """Return text from the input in a form that is safe to put into a step.

    Users paste steps into a shell, so each character that a shell would interpret becomes `?`.
    """
    return re.sub(r"[^\w.,:/@+= -]", "?", text)


def _shell_name(name: str) -> str:
    """A name that a shell can export."""
    return re.sub(r"\W", "_", name, flags=re.ASCII)


def image(source: Field) -> str:
    """Read an image reference. Raises InvalidArgumentError, for example for a placeholder."""
    if not is_image(source.required()):
        raise source.error("is not a valid image: write [REGISTRY/]NAME[:TAG] in lower case")
    return source.text()


def slug(name: str) -> str:
    """Convert a name to one that is valid for services and volumes."""
    return re.sub(r"[^A-Za-z0-9_-]+", "-", name).strip("-_")


def hashed(name: str, identity: object, length: int) -> str:
    """The start of a name and a hash of `identity`, in at most `length` characters."""
    digest = hashlib.sha256(ascii(identity).encode()).hexdigest()[:_HASH_LENGTH]
    return f"{slug(name)[: length - _HASH_LENGTH - 1]}-{digest}"


def literal(text: str) -> str:
    """Escape a variable's value, which a swarm would expand as a template."""
    return text.replace("{{", '{{"{{"}}')


def size(count: int) -> str:
    """Format a number of bytes in the largest unit that divides it exactly."""
    for unit, shift in (("G", 30), ("M", 20), ("K", 10)):
        if count and not count % (1 << shift):
            return f"{count >> shift}{unit}"
    return str(count)


def cores(count: float) -> str:
    """Format a number of CPUs without an exponent."""
    return f"{count:.9f}".rstrip("0").rstrip(".")
