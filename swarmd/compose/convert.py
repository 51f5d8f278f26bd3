"""Converts the compose model to a ServiceSpec per service and a NetworkCreate per network.

Names get the stack's name as a prefix: service `web` of stack `shop` is `shop_web`.  `containers`
and `networks` convert those parts; this module converts the rest.
"""

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import cast

from swarmd.compose import api, model
from swarmd.compose.containers import container_spec, given
from swarmd.compose.dialects.relations import in_start_order, name_in, service_labels
from swarmd.compose.dialects.single_host import privileges
from swarmd.compose.format.notyet import refuse_not_yet
from swarmd.compose.load import Loaded
from swarmd.compose.networks import attachments, stack_networks
from swarmd.compose.payloads import ReadData, StackPayloads, references, stack_payloads
from swarmd.compose.reading.document import Json, Place
from swarmd.defaults import UPDATE_PARALLELISM
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nano_cpus, nanoseconds
from swarmd.model.names import (
    MAX_DNS_NAME,
    NAMESPACE_LABEL,
    STACK_IMAGE_LABEL,
    dns_name_problem,
    is_image,
)
from swarmd.model.networking.port_addresses import (
    ALL_ADDRESSES,
    HOST_IP,
    Key,
    format_open_ports,
    to_label,
)
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.storage.per_slot import expand_per_slot
lazy from swarmd.model.scheduling.constraints import parse

IMAGE_LABEL = STACK_IMAGE_LABEL

_RESTART = re.compile(r"(no|always|unless-stopped|on-failure)(?::([0-9]{1,9}))?")


@dataclass(frozen=True, slots=True)
class StackSpecs:
    """The API request bodies of a stack.

    Services refer to networks, secrets and configs by full name.  The ids of the secrets and
    configs are not filled in yet.
    """

    stack: str
    #: The services by full name, in the order in which they start.
    services: Mapping[str, api.ServiceSpec]
    #: The networks to create, sorted by full name.
    networks: Mapping[str, api.Network]
    #: Where each external network is declared, by full name.  These networks must already exist.
    external_networks: Mapping[str, Place]
    secrets: StackPayloads
    configs: StackPayloads
    #: Where each object is declared, by keys such as `service shop_web` or `network shop_front`.
    declared: Mapping[str, Place]
    #: full names of the services whose profiles are not active
    left_out: tuple[str, ...]
    #: The absolute path of the files' folder.
    folder: str = ""
    #: Whether the files were read in Compose's dialect.
    is_compose: bool = False
    #: For each service, the ports that its file publishes on `0.0.0.0`, as `openPorts` of the API.
    open_ports: Mapping[str, str] = field(default_factory=dict)

    def locate_mounts(self, service: str) -> Place:
        """Return the place of the service's `volumes`, which may be in any file that defines it."""
        return self.declared.get(
            f"mounts {service}", self.declared[f"service {service}"] / "volumes"
        )


def specs(loaded: Loaded, stack: str, *, read_data: ReadData) -> StackSpecs:
    """Convert the model to API specs; `read_data` reads the files of secrets and configs.

    Raises ComposeError, or InvalidArgumentError if the stack's name is invalid.
    """
    if not stack.strip("\"' \t\r\n"):
        raise InvalidArgumentError(f'invalid stack name: "{stack}"')
    refuse_not_yet(loaded)
    _check_names(loaded, stack)
    services = {
        name_in(stack, name): _Converter(loaded, stack, name, read_data).service_spec()
        for name in in_start_order(loaded.model["services"])
    }
    networks = stack_networks(loaded, stack)
    secrets = stack_payloads(loaded, stack, "secret", read_data)
    configs = stack_payloads(loaded, stack, "config", read_data)
    declared: dict[str, Place] = {}
    for name in loaded.model["services"]:
        full_name = name_in(stack, name)
        declared[f"service {full_name}"] = loaded.place("services", name)
        declared[f"mounts {full_name}"] = loaded.place("services", name, "volumes")
    for network in networks:
        declared[f"network {network.full_name}"] = network.at
    for payloads in (secrets, configs):
        for full_name, at in payloads.declared.items():
            declared[f"{payloads.kind} {full_name}"] = at
    return StackSpecs(
        stack=stack,
        services=services,
        networks={
            network.full_name: network.body for network in networks if not network.is_external
        },
        external_networks={
            network.full_name: network.at for network in networks if network.is_external
        },
        secrets=secrets,
        configs=configs,
        declared=declared,
        left_out=tuple(name_in(stack, name) for name in loaded.left_out),
        folder=loaded.folder,
        is_compose=loaded.is_compose,
        open_ports={
            name_in(stack, name): _format_open_ports(service)
            for name, service in loaded.model["services"].items()
        },
    )


def _check_names(loaded: Loaded, stack: str) -> None:
    """Refuse services or networks whose names would collide in the swarm, which ignores case."""
    for kind, names in (
        ("services", loaded.model["services"]),
        ("networks", loaded.model["networks"]),
    ):
        seen: dict[str, str] = {}
        for name in names:
            other = seen.setdefault(name_in(stack, name).lower(), name)
            if other != name:
                raise loaded.place(kind, name).refusal(
                    f"it would have the same name as {other} in the swarm: rename one of them"
                )


@dataclass(frozen=True, slots=True)
class _Converter:
    """Converts one service."""

    loaded: Loaded
    stack: str
    name: str
    read_data: ReadData

    @property
    def _service(self) -> model.Service:
        return self.loaded.model["services"][self.name]

    def _locate(self, *path: str) -> Place:
        return self.loaded.place("services", self.name, *path)

    def service_spec(self) -> api.ServiceSpec:
        """Build the ServiceSpec.  Raises ComposeError."""
        full_name = name_in(self.stack, self.name)
        if problem := dns_name_problem(full_name):
            advice = ""
            if self._needs_shorter_stack_name(full_name):
                advice = ": give the stack a shorter name, for `up` with -p"
            raise self._locate().refusal(f'"{full_name}": {problem}{advice}')
        deploy = self._service.get("deploy", {})
        image = self._image()
        self._check_constraints(deploy.get("placement", {}).get("constraints", []))
        ports, address_labels = self._ports(deploy)
        labels = {
            **service_labels(self._service, self.stack),
            **deploy.get("labels", {}),
            **address_labels,
            NAMESPACE_LABEL: self.stack,
            IMAGE_LABEL: image,
        }
        optional: dict[str, Json] = {
            "UpdateConfig": _update_config(deploy.get("update_config")),
            "RollbackConfig": _update_config(deploy.get("rollback_config")),
        }
        spec = {
            "Name": full_name,
            "Labels": labels,
            "TaskTemplate": self._task_spec(deploy),
            "Mode": self._mode(deploy),
            **given(optional),
            "EndpointSpec": given(
                {"Mode": deploy.get("endpoint_mode", "").lower(), "Ports": ports}
            ),
        }
        try:
            spec = expand_per_slot(spec, "" if "network_of" in self._service else self.name)
        except InvalidArgumentError as error:
            raise self._locate("volumes").refusal(str(error)) from error
        return cast("api.ServiceSpec", spec)

    def _needs_shorter_stack_name(self, full_name: str) -> bool:
        """Return whether the full name is too long, and the stack's name is the part to shorten."""
        is_too_long = len(full_name) > MAX_DNS_NAME
        fits_with_shortest_stack_name = len(name_in("a", self.name)) <= MAX_DNS_NAME
        if not (is_too_long and fits_with_shortest_stack_name):
            return False
        return self.loaded.is_compose or len(self.stack) > len(self.name)

    def _check_constraints(self, constraints: list[str]) -> None:
        """Refuse an invalid constraint now.

        The daemon would refuse it too, but only after the earlier services had been deployed.
        """
        for constraint in constraints:
            try:
                parse(constraint)
            except InvalidArgumentError as error:
                at = self._locate("deploy", "placement", "constraints")
                raise at.refusal(f'"{constraint}": {error}') from error

    def _image(self) -> str:
        image = self._service.get("image", "")
        prefix = f"invalid image reference for service {self.name}: "
        if not image:
            advice = ": deploy with --build" if "build" in self._service else ""
            raise self._locate("image").error(f"{prefix}no image specified{advice}")
        if not is_image(image):
            has_uppercase = is_image(image.lower())
            reason = (
                "repository name must be lowercase" if has_uppercase else "invalid reference format"
            )
            raise self._locate("image").error(prefix + reason)
        return image

    def _task_spec(self, deploy: model.Deploy) -> dict[str, Json]:
        volumes = self.loaded.model["volumes"]
        logging = self._service.get("logging", {})
        optional: dict[str, Json] = {
            "RestartPolicy": self._restart_policy(deploy),
            "LogDriver": given({"Name": logging.get("driver"), "Options": logging.get("options")}),
        }
        files: dict[str, Json] = {
            "Secrets": references(self.loaded, self.stack, self.name, "secret"),
            "Configs": references(self.loaded, self.stack, self.name, "config"),
        }
        container = container_spec(self._service, volumes, self.stack, self._locate())
        if self.loaded.is_compose and (options := self._service.get("security_opt")):
            container["Privileges"] = self._privileges(options)
        return {
            "ContainerSpec": {**container, **given(files)},
            "Resources": _resources(deploy.get("resources", {})),
            "Placement": _placement(deploy.get("placement", {})),
            "Networks": attachments(self.loaded, self.stack, self.name),
            **{key: value for key, value in optional.items() if value},
            "ForceUpdate": 0,
        }

    def _privileges(self, options: list[str]) -> Json:
        def read(path: str) -> bytes:
            return self.read_data(posixpath.join(self.loaded.folder, path), "config")

        try:
            return privileges(options, read)
        except InvalidArgumentError as error:
            raise self._locate("security_opt").refusal(str(error)) from error

    def _mode(self, deploy: model.Deploy) -> dict[str, Json]:
        mode = deploy.get("mode") or "replicated"
        replicas = deploy.get("replicas")
        if mode in ("global", "global-job"):
            if replicas is not None:
                raise self._locate("deploy", "replicas").refusal(
                    "replicas can only be used with replicated or replicated-job mode"
                )
            return {"Global" if mode == "global" else "GlobalJob": {}}
        if mode == "replicated":
            return {"Replicated": {} if replicas is None else {"Replicas": replicas}}
        if mode == "replicated-job":
            if replicas is None:
                return {"ReplicatedJob": {}}
            return {"ReplicatedJob": {"MaxConcurrent": replicas, "TotalCompletions": replicas}}
        raise self._locate("deploy", "mode").refusal(f"Unknown mode: {mode}")

    def _restart_policy(self, deploy: model.Deploy) -> Json:
        """Return the RestartPolicy, or None if the service sets none."""
        policy = deploy.get("restart_policy")
        if policy is None:
            return self._convert_restart_key()
        delay = policy.get("delay")
        window = policy.get("window")
        return given(
            {
                "Condition": policy.get("condition") or "any",
                "Delay": None if delay is None else nanoseconds(delay),
                "MaxAttempts": policy.get("max_attempts"),
                "Window": None if window is None else nanoseconds(window),
            }
        )

    def _convert_restart_key(self) -> Json:
        """Convert a key such as `restart: on-failure:3`, from a file that was not written for a swarm."""
        restart = self._service.get("restart")
        if not restart:
            return None
        match = _RESTART.fullmatch(restart)
        if match is None:
            raise self._locate("restart").refusal(
                f"invalid restart policy: unknown policy '{restart.partition(':')[0]}' (must be "
                "one of 'no', 'always', 'unless-stopped', or 'on-failure')"
            )
        policy_name = match[1]
        attempts = int(match[2] or 0)
        if policy_name == "no":
            return {"Condition": "none"} if self.loaded.is_compose else None
        condition = "on-failure" if policy_name == "on-failure" else "any"
        if attempts:
            return {"Condition": condition, "MaxAttempts": attempts}
        return {"Condition": condition}

    def _ports(self, deploy: model.Deploy) -> tuple[list[Json], model.Labels]:
        """Return the ports, and the label that holds their addresses."""
        ports = (
            given(
                {
                    "Name": port.get("name"),
                    "Protocol": port.get("protocol"),
                    "TargetPort": port.get("target"),
                    "PublishedPort": port.get("published"),
                    "PublishMode": port.get("mode"),
                    HOST_IP: None if _is_opened(port) else port.get("host_ip"),
                }
            )
            for port in sorted(self._service.get("ports", []), key=_port_order)
        )
        try:
            ports_without_addresses, label = to_label(
                ports, deploy.get("labels", {}).get(PUBLISH_ON, "")
            )
        except InvalidArgumentError as error:
            raise self._locate("ports").refusal(str(error)) from error
        return list(ports_without_addresses), label


def _is_opened(port: model.Port) -> bool:
    return port.get("host_ip") == ALL_ADDRESSES


def _format_open_ports(service: model.Service) -> str:
    return format_open_ports(
        Key.of(port.get("protocol"), port.get("published"), port.get("target", 0))
        for port in service.get("ports", [])
        if _is_opened(port)
    )


def _port_order(port: model.Port) -> tuple[int, int, str]:
    return port.get("published", 0), port.get("target", 0), port.get("protocol", "")


def _placement(placement: model.Placement) -> dict[str, Json]:
    preferences: list[Json] = [
        {"Spread": {"SpreadDescriptor": preference.get("spread", "")}}
        for preference in placement.get("preferences", [])
    ]
    return given(
        {
            "Constraints": placement.get("constraints"),
            "Preferences": preferences,
            "MaxReplicas": placement.get("max_replicas_per_node"),
        }
    )


def _resources(resources: model.Resources) -> dict[str, Json]:
    converted: dict[str, Json] = {}
    if "limits" in resources:
        limits = resources["limits"]
        converted["Limits"] = given(
            {
                "NanoCPUs": nano_cpus(limits.get("cpus", "0")),
                "MemoryBytes": int(limits.get("memory", "0")),
                "Pids": limits.get("pids"),
            }
        )
    if "reservations" in resources:
        reservations = resources["reservations"]
        converted["Reservations"] = given(
            {
                "NanoCPUs": nano_cpus(reservations.get("cpus", "0")),
                "MemoryBytes": int(reservations.get("memory", "0")),
                "GenericResources": _generic_resources(reservations),
            }
        )
    return converted


def _generic_resources(reservations: model.Reservations) -> list[Json]:
    converted: list[Json] = []
    for resource in reservations.get("generic_resources", []):
        discrete = resource.get("discrete_resource_spec", {})
        unit: dict[str, Json] = {
            "Kind": discrete.get("kind", ""),
            "Value": discrete.get("value", 0),
        }
        converted.append({"DiscreteResourceSpec": unit})
    return converted


def _update_config(config: model.UpdateConfig | None) -> Json:
    if config is None:
        return None
    optional: dict[str, Json] = {
        "Delay": nanoseconds(config.get("delay", "0")) or None,
        "FailureAction": config.get("failure_action"),
        "Monitor": nanoseconds(config.get("monitor", "0")),
        "Order": config.get("order"),
    }
    return {
        "Parallelism": config.get("parallelism", UPDATE_PARALLELISM),
        "MaxFailureRatio": config.get("max_failure_ratio", 0.0),
        **given(optional),
    }
