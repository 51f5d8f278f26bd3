"""Translates the objects of a Docker swarm, as its API lists them.

The input is read through `Field` objects.  Their methods `.kept(where)`, `.to(what)` and
`.left_out(why)` convert nothing: they write the field's line in the *report*, which tells the user
what became of each field, and they return the field (see `fields`).  A *step* is an instruction that
the user has to follow before deploying.  The steps are printed at the top of the stack file.
"""

import base64
import posixpath
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from swarmd.errors import InvalidArgumentError
from swarmd.importing._swarm_data import (
    ServiceData,
    advise_on_hidden,
    advise_on_name,
    index_containers,
)
from swarmd.importing.fields import Field, Table, reasons_by_key
from swarmd.importing.listed import check_lists
from swarmd.importing.stack import Section, Stack, cores, inert, size, slug
from swarmd.lib.golang import duration_text
from swarmd.model.names import NAMESPACE_LABEL, PREDEFINED_NETWORKS
from swarmd.model.networking.port_addresses import HOST_IP, from_label
from swarmd.model.settings import PUBLISH_ON

#: The lists that an import reads from the API.
LISTS = ("services", "networks", "configs", "secrets", "nodes", "tasks")

_REASONS = reasons_by_key(
    {
        "Id Created Scope Peers Containers ForceUpdate": "it is state of the old swarm",
        "Platforms": "the image determines the platforms",
        "Runtime": "tasks are always containers",
        "Privileges": "a stack file cannot set security options",
        "MaxConcurrent": "a stack file runs all tasks of a job at once: use `--max-concurrent`",
    }
)


def _read_duration(source: Field) -> str:
    return duration_text(source.count())


def _read_value(source: Field) -> object:
    return source.pairs() if isinstance(source.value, dict) else source.value


def _read_labels(source: Field) -> dict[str, str]:
    source.to("labels; a deployment sets those of its stack")
    return {k: v for k, v in source.pairs().items() if not k.startswith("com.docker.stack.")}


def _read_network_options(source: Field) -> dict[str, str]:
    source.to("driver_opts; the new swarm chooses the VXLAN id")
    return {key: value for key, value in source.pairs().items() if "vxlanid_list" not in key}


def _read_environment(source: Field) -> list[str]:
    for entry in source.each():
        if "=" not in entry.text():
            entry.left_out("it has no value, and would take one from the shell that deploys")
    return [text for text in source.texts() if "=" in text]


def _read_hosts(source: Field) -> list[str]:
    """Convert the API's `ADDRESS NAME…` lines to `NAME:ADDRESS`."""
    return [f"{name}:{line.split()[0]}" for line in source.texts() for name in line.split()[1:]]


def _read_ulimits(source: Field) -> dict[str, object]:
    return {
        limit["Name"].required(): {"soft": limit["Soft"].value, "hard": limit["Hard"].value}
        for limit in source.each()
    }


def _copied_fields(**paths: str) -> Table:
    """Return a table of fields that keep their values, from `ApiName="compose_path"` pairs."""
    return {key: (path, _read_value) for key, path in paths.items()}


def _nest_table(source: str, target: str, table: Table) -> Table:
    """Prefix the table's paths in the input with `source`, and those in the stack with `target`."""
    return {f"{source}.{key}": (f"{target}.{path}", read) for key, (path, read) in table.items()}


_UPDATE: Table = {
    **_copied_fields(Parallelism="parallelism", FailureAction="failure_action", Order="order"),
    "MaxFailureRatio": ("max_failure_ratio", _read_value),
    "Delay": ("delay", _read_duration),
    "Monitor": ("monitor", _read_duration),
}
_RESOURCES: Table = {
    "NanoCPUs": ("cpus", lambda source: cores(source.count() / 1e9)),
    "MemoryBytes": ("memory", lambda source: size(source.count())),
    "Pids": ("pids", _read_value),
}
_SERVICE: Table = {
    "Labels": ("deploy.labels", _read_labels),
    "Mode.Replicated.Replicas": ("deploy.replicas", _read_value),
    "Mode.ReplicatedJob.TotalCompletions": ("deploy.replicas", _read_value),
    "EndpointSpec.Mode": ("deploy.endpoint_mode", _read_value),
    **_nest_table("UpdateConfig", "deploy.update_config", _UPDATE),
    **_nest_table("RollbackConfig", "deploy.rollback_config", _UPDATE),
}
_TASK: Table = {
    **_nest_table("Resources.Limits", "deploy.resources.limits", _RESOURCES),
    **_nest_table("Resources.Reservations", "deploy.resources.reservations", _RESOURCES),
    **_nest_table("LogDriver", "logging", _copied_fields(Name="driver", Options="options")),
    "RestartPolicy.Condition": ("deploy.restart_policy.condition", _read_value),
    "RestartPolicy.MaxAttempts": ("deploy.restart_policy.max_attempts", _read_value),
    "RestartPolicy.Delay": ("deploy.restart_policy.delay", _read_duration),
    "RestartPolicy.Window": ("deploy.restart_policy.window", _read_duration),
    "Placement.MaxReplicas": ("deploy.placement.max_replicas_per_node", _read_value),
}
_CONTAINER: Table = {
    **_copied_fields(Image="image", Command="entrypoint", Args="command"),
    "Env": ("environment", _read_environment),
    **_copied_fields(Hostname="hostname", Dir="working_dir", User="user", Groups="group_add"),
    **_copied_fields(Init="init", StopSignal="stop_signal", TTY="tty", OpenStdin="stdin_open"),
    **_copied_fields(ReadOnly="read_only", Isolation="isolation", Sysctls="sysctls"),
    **_copied_fields(
        CapabilityAdd="cap_add", CapabilityDrop="cap_drop", OomScoreAdj="oom_score_adj"
    ),
    **_nest_table("Healthcheck", "healthcheck", _copied_fields(Test="test", Retries="retries")),
    "Healthcheck.Interval": ("healthcheck.interval", _read_duration),
    "Healthcheck.Timeout": ("healthcheck.timeout", _read_duration),
    "Healthcheck.StartPeriod": ("healthcheck.start_period", _read_duration),
    "Healthcheck.StartInterval": ("healthcheck.start_interval", _read_duration),
    "DNSConfig.Nameservers": ("dns", _read_value),
    "DNSConfig.Search": ("dns_search", _read_value),
    "DNSConfig.Options": ("dns_opt", _read_value),
    "StopGracePeriod": ("stop_grace_period", _read_duration),
    "Labels": ("labels", _read_labels),
    "Hosts": ("extra_hosts", _read_hosts),
    "Ulimits": ("ulimits", _read_ulimits),
}
_MOUNT: Table = {
    **_copied_fields(Type="type", Source="source", Target="target", ReadOnly="read_only"),
    **_nest_table("VolumeOptions", "volume", _copied_fields(NoCopy="nocopy", Subpath="subpath")),
    **_nest_table("TmpfsOptions", "tmpfs", _copied_fields(SizeBytes="size", Mode="mode")),
    "BindOptions.Propagation": ("bind.propagation", _read_value),
    "BindOptions.CreateMountpoint": ("bind.create_host_path", _read_value),
}
_VOLUME: Table = {
    "Source": ("name", _read_value),
    "VolumeOptions.Labels": ("labels", _read_labels),
    "VolumeOptions.DriverConfig.Name": ("driver", _read_value),
    "VolumeOptions.DriverConfig.Options": ("driver_opts", _read_value),
}
_NETWORK: Table = {
    **_copied_fields(Name="name", Driver="driver", Internal="internal", Attachable="attachable"),
    "EnableIPv6": ("enable_ipv6", _read_value),
    "Options": ("driver_opts", _read_network_options),
    "Labels": ("labels", _read_labels),
}
_CONFIG: Table = {
    "Name": ("name", _read_value),
    "Labels": ("labels", _read_labels),
    "Templating.Name": ("template_driver", _read_value),
}
_PORT = _copied_fields(
    TargetPort="target", PublishedPort="published", Protocol="protocol", PublishMode="mode"
)
_FILE = _copied_fields(Name="target", UID="uid", GID="gid", Mode="mode")
#: What the report says of a field that went into a step's command, and not into the stack.
_REPORTED_AS_STEP = "a step at the top"
_SCRIPT_HEAD = """\
# Gives the nodes the labels that their hosts had in Docker's swarm. Run it on a manager.
# It reports the hosts that have not joined yet, and labels the others.
status=0"""
_MODES = {"Global": "global", "ReplicatedJob": "replicated-job", "GlobalJob": "global-job"}

Lists = Mapping[str, Sequence[dict[str, Any]]]


def import_swarm(stack: Stack, lists: Lists, only: str) -> None:
    """Translate the swarm's services, and what they use, into `stack`.

    `only` limits the import to the stack of that name.  If there is no such stack, it must name a
    service that belongs to no stack.  If it is empty, all services are imported.

    `lists` may also have the "containers" of one engine, whose anonymous volumes are then mounted.
    Raises InvalidArgumentError.
    """
    check_lists(lists)
    services = [
        service for service in lists["services"] if only in ("", _stack_of(service["Spec"]))
    ]
    if only and not services:
        services = [_find_lone_service(lists, only)]
        stack.steps.append(advise_on_name(slug(only)))
    if not services:
        raise InvalidArgumentError("the swarm has no services, so there is nothing to import")
    swarm = _SwarmImporter(stack, lists, only)
    for service in sorted(services, key=lambda service: service["Spec"]["Name"]):
        swarm.add_service(service)
    swarm.add_rest()


def _find_lone_service(lists: Lists, name: str) -> dict[str, Any]:
    service = next(
        (candidate for candidate in lists["services"] if candidate["Spec"]["Name"] == name), None
    )
    if service is None:
        raise InvalidArgumentError(
            f"the swarm has no stack {name}, and no such service: `docker stack ls` and "
            "`docker service ls` list them"
        )
    if owner := _stack_of(service["Spec"]):
        raise InvalidArgumentError(
            f"the service {name} belongs to the stack {owner}: import that with --stack {owner}"
        )
    return service


def _stack_of(spec: Mapping[str, Any]) -> str:
    return str((spec.get("Labels") or {}).get(NAMESPACE_LABEL, ""))


def _find_assigned_port(port: Mapping[str, Any], service: Mapping[str, Any]) -> dict[str, int]:
    """Return the published port that the old swarm chose, because clients already use it."""
    for actual in (service.get("Endpoint") or {}).get("Ports") or ():
        # The spec's port matches the actual one that has all of its keys with the same values.
        if port and actual and port.items() <= actual.items() and actual.get("PublishedPort"):
            return {"published": actual["PublishedPort"]}
    return {}


def _template_flag(spec: Field) -> list[str]:
    driver = spec["Templating.Name"].to(_REPORTED_AS_STEP).text()
    return ["--template-driver", driver] if driver else []


def _build_network_command(source: Field) -> str:
    """The command that creates a network with the same options."""
    driver = source["Driver"].to(_REPORTED_AS_STEP).text()
    words = ["-d", driver, *(() if driver == "overlay" else ("--scope", "swarm"))]
    switches = {"Internal": "--internal", "Attachable": "--attachable", "EnableIPv6": "--ipv6"}
    words += [flag for key, flag in switches.items() if source[key].to(_REPORTED_AS_STEP).flag()]
    if config_network := source["ConfigFrom.Network"].to(_REPORTED_AS_STEP).text():
        words += ["--config-from", config_network]
    else:
        words += [f"--opt={k}={v}" for k, v in _read_network_options(source["Options"]).items()]
    words += [f"--label={key}={value}" for key, value in _read_labels(source["Labels"]).items()]
    for key in ("Options", "Labels", "Name"):
        source[key].to(_REPORTED_AS_STEP)
    source["IPAM"].left_out("the new swarm chooses a free subnet: add `--subnet` to fix one")
    return f"swarmd network create {shlex.join([*words, source['Name'].text()])}"


def _build_label_command(host: str, labels: Mapping[str, str]) -> str:
    """Return the command that gives a node these labels."""
    words = ["swarmd", "node", "update"]
    words += [f"--label-add={key}={value}" for key, value in labels.items()]
    if host.startswith("-"):  # it must not be read as a flag
        words.append("--")
    return shlex.join([*words, host])


class _SwarmImporter:
    """Adds the objects of one swarm to a stack."""

    def __init__(self, stack: Stack, lists: Lists, only: str) -> None:
        self._stack = stack
        self._lists = lists
        self._stack_name = only
        self._hostnames = {
            node["ID"]: (node.get("Description") or {}).get("Hostname") or node["ID"]
            for node in lists["nodes"]
        }
        self._containers = index_containers(lists.get("containers"))
        #: the services that have no container on the engine from which the import reads
        self._hidden_services: list[str] = []

    def _add_to_report(self, kind: str, spec: Mapping[str, Any]) -> Field:
        source = Field(spec, f"{kind} {spec['Name']}")
        self._stack.objects.append((source, _REASONS))
        return source

    def _is_own(self, spec: Mapping[str, Any]) -> bool:
        """Return whether the object belongs to the imported stack.  All do if none was named."""
        return self._stack_name in ("", _stack_of(spec))

    def add_service(self, record: Mapping[str, Any]) -> None:
        """Translate a service, and declare what it uses."""
        spec = self._add_to_report("service", record["Spec"])
        task = spec["TaskTemplate"]
        container = spec["TaskTemplate.ContainerSpec"]
        if not container:
            spec.left_out("swarmd does not run plugins")
            return
        name = spec["Name"].text().removeprefix(f"{self._stack_name}_")
        service = self._stack.service(spec["Name"], name, is_derived=False)
        service.copy(spec, _SERVICE).copy(task, _TASK).copy(container, _CONTAINER)
        for key, mode in _MODES.items():
            if mode_field := spec["Mode"][key]:
                service.put("deploy.mode", mode)
                if not mode_field.value:
                    mode_field.to("deploy.mode")
        if service.at("deploy").get("mode", "").endswith("-job"):
            self._stack.steps.append(f"Remove the job {service.name} unless it should run again.")
        labels = service.at("deploy").get("labels", {})
        for port in spec["EndpointSpec.Ports"].each():
            body = Section().copy(port, _PORT).body | _find_assigned_port(port.value, record)
            bindings = from_label([port.value], labels) if PUBLISH_ON in labels else [{}]
            for binding in bindings:
                address = {"host_ip": binding[HOST_IP]} if HOST_IP in binding else {}
                service.add("ports", body | address)
        labels.pop(PUBLISH_ON, None)
        for attachment in (task["Networks"] or spec["Networks"]).each():
            self._attach(service, attachment)
        self._translate_placement(service, task)
        self._mount_payloads(service, container)
        tasks = [entry for entry in self._lists["tasks"] if entry.get("ServiceID") == record["ID"]]
        data = ServiceData(spec, tasks, self._hostnames, self._containers)
        self._translate_mounts(service, container, data)

    def _translate_placement(self, service: Section, task: Field) -> None:
        for entry in task["Placement.Constraints"].each():
            match = re.fullmatch(r"\s*node\.id\s*([=!]=)\s*(\w+)\s*", entry.text())
            if match and match[2] in self._hostnames:  # nodes get new ids
                service.constrain(entry, f"node.hostname {match[1]} {self._hostnames[match[2]]}")
            else:
                service.add("deploy.placement.constraints", entry.kept("a constraint").text())
        for entry in task["Placement.Preferences"].each():
            spread = entry["Spread.SpreadDescriptor"].kept("a preference").text()
            service.add("deploy.placement.preferences", {"spread": spread})
        for entry in task["Resources.Reservations.GenericResources"].each():
            if unit := entry["DiscreteResourceSpec"]:
                body = Section().copy(unit, _copied_fields(Kind="kind", Value="value")).body
                path = "deploy.resources.reservations.generic_resources"
                service.add(path, {"discrete_resource_spec": body})

    def _attach(self, service: Section, attachment: Field) -> None:
        target = attachment["Target"].to("networks").text()
        matching = (
            network
            for network in self._lists["networks"]
            if target in (network["Id"], network["Name"])
        )
        network = next(matching, None)
        if network is None:
            raise attachment["Target"].error("names a network that the swarm does not have")
        name = network["Name"]
        declared = self._stack.top.at("networks")
        options = Section().copy(attachment, _copied_fields(DriverOpts="driver_opts"))
        for alias in attachment["Aliases"].kept("aliases").texts():
            if alias != service.name:
                options.add("aliases", alias)
        service.at("networks")[name] = options.body or None
        if name in declared:
            return
        declared[name] = {"external": True}
        if name in PREDEFINED_NETWORKS:
            return
        source = self._add_to_report("network", network)
        if self._is_own(network) and source["Driver"].text() == "overlay":
            declared[name] = Section().copy(source, _NETWORK).body
            source["IPAM"].left_out("the new swarm chooses a free subnet: add `ipam` to fix one")
        elif not self._is_deployed_elsewhere(source):
            self._stack.steps.append(_build_network_command(source))

    def _is_deployed_elsewhere(self, spec: Field) -> bool:
        """Whether another stack creates the object.  If so, add a step to deploy that one first."""
        owner = _stack_of(spec.value)
        stacks = {_stack_of(service["Spec"]) for service in self._lists["services"]} - {""}
        if self._is_own(spec.value) or owner not in stacks:
            return False
        spec.left_out(f"it belongs to the stack {owner}")
        # `inert` replaces the characters that a shell would interpret.
        self._stack.steps.append(f"Import and deploy the stack {inert(owner)} first.")
        return True

    def _mount_payloads(self, service: Section, container: Field) -> None:
        for noun, section in (("Secret", "secrets"), ("Config", "configs")):
            for reference in container[f"{noun}s"].each():
                if reference["File"]:
                    reference[f"{noun}ID"].to("a reference by name")
                    name = reference[f"{noun}Name"].kept(section).text()
                    service.add(
                        section, {"source": name, **Section().copy(reference["File"], _FILE).body}
                    )
                    self._stack.top.at(section)[name] = {"external": True}

    def _translate_mounts(self, service: Section, container: Field, data: ServiceData) -> None:
        anonymous = dict(data.anonymous_volumes)
        for mount in container["Mounts"].each():
            name = anonymous.pop(posixpath.normpath(mount["Target"].text()), "")
            self._translate_mount(service, mount, data, name)
        for path, name in sorted(anonymous.items()):  # These are the image's own VOLUMEs.
            self._translate_mount(
                service, Field({"Type": "volume", "Target": path}, "a task"), data, name
            )
        self._stack.steps += data.advise_on_anonymous_volumes(service.name)
        if data.is_hidden:
            self._hidden_services.append(service.name)

    def _translate_mount(
        self, service: Section, mount: Field, data: ServiceData, anonymous: str
    ) -> None:
        """Add one mount. `anonymous` is the engine's name for its volume, if it has no source."""
        body = {"type": "bind"} | Section().copy(mount, _MOUNT).body
        if body["type"] == "volume" and (anonymous or body.get("source")):
            volume = Section().copy(mount, _VOLUME).body
            key = slug(mount["Source"].text())
            if anonymous:
                volume["name"] = anonymous
                key = slug(service.name + mount["Target"].text())
            # Declare the volume.  If a different volume has this key already, lengthen the key.
            while self._stack.top.at("volumes").setdefault(key, volume) != volume:
                key += "_"
            body["source"] = key
            is_local = volume.get("driver", "local") == "local" and "driver_opts" not in volume
            if is_local and "global" not in service.at("deploy").get("mode", ""):
                self._pin_to_host(service, mount["Target" if anonymous else "Source"], data)
        service.add("volumes", body)

    def _pin_to_host(self, service: Section, source: Field, data: ServiceData) -> None:
        """Constrain a service to its volume's host, since the new swarm does not know the host."""
        if host := data.choose_host():
            service.add("deploy.placement.constraints", f"node.hostname == {host}")
            source.to(f"the same volume, and a constraint to {host}, where its last task was")
        self._stack.steps += data.advise_on_hosts(service.name)

    def add_rest(self) -> None:
        """Declare configs and secrets, and report unused networks and the labels of nodes."""
        stack = self._stack
        if self._hidden_services:
            stack.steps.append(advise_on_hidden(self._hidden_services))
        for section in ("configs", "secrets"):
            kind = section[:-1]  # the singular: "config" or "secret"
            for spec in (payload["Spec"] for payload in self._lists[section]):
                if self._is_own(spec) or spec["Name"] in stack.top.body.get(section, ()):
                    self._declare_payload(section, self._add_to_report(kind, spec))
        for network in self._lists["networks"]:
            is_used = network["Name"] in stack.top.body.get("networks", ())
            if network.get("Scope") == "swarm" and self._is_own(network) and not is_used:
                self._add_to_report("network", network).left_out(
                    "the new swarm has its own"
                    if network.get("Ingress")
                    else "no imported service uses it"
                )
        self._add_node_labels()

    def _add_node_labels(self) -> None:
        """Write the commands that give the hosts their labels in the new swarm."""
        nodes = [Field(node, "the engine's response", "nodes") for node in self._lists["nodes"]]
        # A host that joined twice has left an old record, which is down.  Such records are sorted
        # to the front, so that the labels of the current record replace theirs.
        nodes.sort(key=lambda node: node["Status.State"].text() != "down")
        labels = {self._hostnames[node["ID"].text()]: node["Spec.Labels"].pairs() for node in nodes}
        commands = [
            _build_label_command(host, pairs) for host, pairs in sorted(labels.items()) if pairs
        ]
        stack = self._stack
        if not (commands and stack.has_folder):
            stack.steps += commands
            return
        lines = [
            _SCRIPT_HEAD,
            *(f"{command} || status=1" for command in commands),
            'exit "$status"\n',
        ]
        file = stack.file("node-labels.sh", "\n".join(lines).encode(errors="replace"))
        path = posixpath.normpath(posixpath.join(stack.directory, file))
        stack.steps.append(f"sh {shlex.quote(path)}  # again whenever a host has joined")

    def _declare_payload(self, section: str, spec: Field) -> None:
        name = spec["Name"].text()
        if section == "secrets":
            spec["Name"].to("an external secret; Docker's API does not reveal its data")
            self._stack.external(section, name, _template_flag(spec))
            return
        encoded = spec["Data"].to("the config's data").text()
        try:
            data = base64.b64decode(encoded)
        except ValueError:
            raise spec["Data"].error("must be base64") from None
        if self._is_own(spec.value):
            self._stack.payload(section, name, data).update(Section().copy(spec, _CONFIG).body)
        elif not self._is_deployed_elsewhere(spec):
            spec["Name"].to("an external config; the stack does not own it")
            path = posixpath.join(self._stack.directory, self._stack.file(f"config-{name}", data))
            words = [*_template_flag(spec), name, posixpath.normpath(path)]
            self._stack.steps.append(f"swarmd config create {shlex.join(words)}")
