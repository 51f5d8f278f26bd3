"""Builds the request with which a node's engine creates the container of a task.

The code does no I/O: it takes everything that the container depends on, and returns Docker's JSON.
The engine never restarts such a container and never chooses its addresses, because the cluster does
both.

Engines differ.  From API 1.44, all networks must be given when the container is created, because
`networks/connect` ignores the MAC address there.  Older engines take one network at creation, and the
rest by `networks/connect` before the start.  They derive the MAC address from the IP address, as
swarmd does.

Source: moby daemon/cluster/executor/container/container.go.
"""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.gotemplate.literals import quoted
from swarmd.lib.gotemplate.values import Struct
from swarmd.model.base import Labels, Record
from swarmd.model.containers.container_options import options_of
from swarmd.model.containers.docker_socket import SWARM, HeldSocket
from swarmd.model.containers.template_calls import calls
from swarmd.model.ids import ClusterID, NodeID, ServiceID, TaskID, Version
from swarmd.model.labels import (
    NODE_ID_LABEL,
    SERVICE_ID_LABEL,
    SERVICE_NAME_LABEL,
    TASK_ID_LABEL,
    TASK_NAME_LABEL,
)
from swarmd.model.networking.port_addresses import Key, host_bindings, on_host
from swarmd.model.node import Node, NodeDescription
from swarmd.model.settings import is_one_off
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    DNSConfig,
    Driver,
    GenericResource,
    Healthcheck,
    Limits,
    Mount,
    Platform,
    ServiceSpec,
)
from swarmd.model.storage.written import with_image_volumes
from swarmd.model.task import Task, task_name
from swarmd.wire.container_body import (
    CreateBody,
    HostConfig,
    LogConfig,
    NetworkingConfig,
    PortBinding,
    RestartPolicy,
)
from swarmd.wire.container_interfaces import list_ignored_options, with_interfaces
from swarmd.wire.container_names import (
    add_own_names,
    choose_hostname,
    default_hostname,
    get_domain_name,
)
from swarmd.wire.container_networks import (
    _EXCLUSIVE_NETWORKS,
    ALL_NETWORKS_AT_CREATE,
    dns_options,
    endpoint_settings,
    name_servers,
    with_engine_networks,
    with_loose_filter,
)
from swarmd.wire.container_options import with_options, with_swarm_socket, with_task_api
from swarmd.wire.hosts_file import format_hosts_file, mount_hosts_file, needs_hosts_file
from swarmd.wire.mounts import check_known, hide_stores
from swarmd.wire.node_local import NodeLocal, node_local
from swarmd.wire.payload_files import payload_mounts
from swarmd.wire.security import security_options
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from swarmd.wire.templates import OF_HOSTNAME, Expander, TemplateError, context
from swarmd.wire.volumes import wished_driver

#: The label that names a container's cluster. swarmd never touches a container of another cluster,
#: or one without this label.
CLUSTER_LABEL = "swarmd.cluster"


#: Disables the health check of a job.  The image's check is made for a server, and would kill it.
_NO_HEALTHCHECK = Healthcheck(test=("NONE",))
#: The engine's default log driver, with a size limit.
ROTATED = LogConfig("json-file", {"max-size": "10m", "max-file": "3"})
#: The longest hostname that Linux accepts (HOST_NAME_MAX).
MOST_HOSTNAME_BYTES = 64
#: The engine's default host name is so many digits of the container's id.
_SHORT_ID_DIGITS = 12


#: Only older engines need `networks/connect`, so its requests leave out all newer fields.
_OLDEST_API = (0, 0)

#: The beginning of Docker's error message about a mount's template.
_MOUNT_ERROR = "mounts failed: expanding mount"


class ContainerHost(Record, frozen=True, kw_only=True):
    """Where a container is made: facts of the node, the cluster and the engine."""

    cluster_id: ClusterID
    node_id: NodeID
    description: NodeDescription = NodeDescription()
    #: as negotiated with the engine, (1, 51)
    api_version: tuple[int, int]
    #: The folder that holds the API socket for tasks.
    api_folder: str = ""
    #: whether a container for which nobody has chosen a log driver gets `ROTATED`
    rotates_logs: bool = False
    #: swarmd's API socket, if systemd keeps it open across restarts of swarmd.  If this is None, a
    #: task that mounts Docker's socket gets the engine's own.
    held_socket: HeldSocket | None = None


class ContainerRequest(Record, frozen=True, kw_only=True):
    """What to ask the engine for, in this order: create, then each connect, then the start."""

    name: str
    body: bytes
    #: (network, endpoint) that older engines want connected after the create
    later: tuple[tuple[str, TaskEndpoint], ...] = ()
    #: mounts of volumes that are to have a driver or options of their own
    volumes: tuple[Mount, ...] = ()
    #: the networks that each node's engine creates for itself, such as macvlan
    node_local: tuple[NodeLocal, ...] = ()
    #: the volumes that it mounts, with their templates expanded
    volume_names: tuple[str, ...] = ()
    #: about settings that the engine will ignore without a word
    warnings: tuple[str, ...] = ()
    #: whether it mounts a file as /etc/hosts, which must exist by then; see `hosts_file`
    has_hosts_file: bool = False

    def connects(self, container_id: str) -> tuple[tuple[str, bytes], ...]:
        """Return the network and body of each `networks/connect` that has to follow the create."""
        requests = []
        for network, endpoint in self.later:
            settings = endpoint_settings(endpoint, _OLDEST_API)
            body = {"Container": container_id, "EndpointConfig": settings}
            requests.append((network, msgspec.json.encode(body)))
        return tuple(requests)


def container_request(  # noqa: PLR0913 - all that a container depends on
    task: Task,
    spec: ServiceSpec,
    place: ContainerHost,
    networks: TaskNetworks,
    *,
    image: str = "",
    files_at: str = "",
    hosts_at: str = "",
    secrets: Mapping[str, bytes] = frozendict(),
) -> ContainerRequest:
    """Return the requests that create a task's container.

    `image` overrides the spec's image, and `files_at` is the folder with the task's secrets and
    configs.  `hosts_at` is the path of its /etc/hosts, should it need one of its own.  `secrets`
    holds, by target, the secrets that variables and commands may name.

    Raises InvalidArgumentError, worded for the task's Err, if a template or a security profile
    cannot be read, the engine is too old for a mount, or the node does not allow the container.
    """
    spec = with_image_volumes(spec, task.image_volumes)
    container = _container_spec(spec)
    check_known(container.mounts, place.api_version)
    expander = Expander(template_fields(task, spec, place))
    if options_of(spec).command_secrets:
        container = _expand_commands(container, expander, secrets)
    networks = with_engine_networks(task, spec, networks)
    takes_all_networks = place.api_version >= ALL_NETWORKS_AT_CREATE
    # `host` and `none` are only network modes, and get no endpoint.
    joined = tuple(
        endpoint for endpoint in networks.endpoints if endpoint.network not in _EXCLUSIVE_NETWORKS
    )
    joined = with_interfaces(joined, spec, place.api_version)
    at_create = joined if takes_all_networks else joined[:1]
    after_create = joined[len(at_create) :]
    host_config = _build_host_config(task, spec, networks, expander, files_at)
    host_config = _cap_cpu_limit(host_config, place)
    if place.rotates_logs and host_config.log_config is None:
        host_config = msgspec.structs.replace(host_config, log_config=ROTATED)
    hostname = _decide_hostname(task, spec, expander)
    extra_hosts = add_own_names(host_config.extra_hosts, task, spec, hostname)
    host_config = msgspec.structs.replace(host_config, extra_hosts=extra_hosts)
    networking_config = None
    if at_create:
        networking_config = NetworkingConfig(
            {
                endpoint.network: endpoint_settings(endpoint, place.api_version, networks.names)
                for endpoint in at_create
            }
        )
    body = CreateBody(
        image=image or container.image,
        labels=_build_labels(task, spec, place),
        host_config=with_options(host_config, options_of(spec), task, place.description.grants),
        networking_config=networking_config,
        hostname=hostname,
        domainname=get_domain_name(spec),
        env=_expand_env(task, container, expander, secrets),
        entrypoint=container.command,
        cmd=container.args,
        working_dir=container.dir,
        user=container.user,
        tty=container.tty,
        open_stdin=container.open_stdin,
        stdin_once=container.open_stdin and is_one_off(spec.labels),
        healthcheck=container.healthcheck or (_NO_HEALTHCHECK if spec.runs_to_completion else None),
        stop_signal=container.stop_signal,
        stop_timeout=_stop_timeout(container),
        exposed_ports={key: {} for key in host_config.port_bindings},
    )
    if spec.docker_socket == SWARM and place.held_socket:
        body = with_swarm_socket(body, spec, place.held_socket)
    if options_of(spec).api:
        body = with_task_api(body, place.api_folder)
    has_hosts_file = needs_hosts_file(task, spec, body, len(joined))
    if has_hosts_file:
        body = _with_mount(body, mount_hosts_file(hosts_at, is_read_only=container.read_only))
    return ContainerRequest(
        name=task_name(task, spec.name),
        body=msgspec.json.encode(body),
        later=tuple((endpoint.network, endpoint) for endpoint in after_create),
        volumes=tuple(
            _expand_mount(mount, expander) for mount in container.mounts if wished_driver(mount)
        ),
        node_local=node_local(spec),
        volume_names=tuple(
            str(mount.get("Source", ""))
            for mount in host_config.mounts
            if mount["Type"] == "volume"
        ),
        warnings=list_ignored_options(spec, place.api_version),
        has_hosts_file=has_hosts_file,
    )


def _with_mount(body: CreateBody, mount: Mapping[str, object]) -> CreateBody:
    config = msgspec.structs.replace(body.host_config, mounts=(*body.host_config.mounts, mount))
    return msgspec.structs.replace(body, host_config=config)


def hosts_text(
    task: Task,
    spec: ServiceSpec,
    place: ContainerHost,
    container_id: str,
    host_gateways: Sequence[str],
) -> str:
    """Return the /etc/hosts of a container whose request had `has_hosts_file`."""
    hostname = _decide_hostname(task, spec, Expander(template_fields(task, spec, place)))
    extra_hosts = add_own_names(_extra_hosts(_container_spec(spec).hosts), task, spec, hostname)
    full_name = hostname or container_id[:_SHORT_ID_DIGITS]
    if domain := get_domain_name(spec):
        full_name += f".{domain}"
    return format_hosts_file(task, spec, full_name, extra_hosts, host_gateways)


def _decide_hostname(task: Task, spec: ServiceSpec, expander: Expander) -> str:
    """Return the container's host name, or "" to let the engine choose."""
    wished = _expand_hostname(_container_spec(spec), expander)
    return wished or choose_hostname(task, spec, MOST_HOSTNAME_BYTES)


def check_templates(spec: ServiceSpec) -> None:
    """Raises InvalidArgumentError naming the first template of a spec that would not expand."""
    container = _container_spec(spec)
    has_command_secrets = options_of(spec).command_secrets
    if not (container.hostname or container.env or container.mounts or has_command_secrets):
        return
    some_id = "0" * 25  # as long as a real one: templates may cut it
    task = Task(id=TaskID(some_id), service_id=ServiceID(some_id), spec_version=Version(0), slot=1)
    platform = Platform(architecture="architecture", os="os")
    host = ContainerHost(
        cluster_id=ClusterID(""),
        node_id=NodeID(some_id),
        description=NodeDescription(hostname="nodeHostname", platform=platform),
        api_version=(1, 51),
    )
    expander = Expander(template_fields(task, spec, host))
    _expand("hostname failed", container.hostname, Expander(expander.fields, OF_HOSTNAME))
    targets = (secret.file.name for secret in container.secrets if secret.file)
    secrets = dict.fromkeys(
        targets, b"0" * 256
    )  # dummy values, since only the templates are checked
    _expand_env(task, container, expander, secrets)
    if has_command_secrets:
        _expand_commands(container, expander, secrets)
    for mount in container.mounts:
        _expand_mount(mount, expander)


def volume_name(template: str, task: Task, spec: ServiceSpec, node: Node) -> str:
    """Return the volume that a mount's source names for this task, or "" if it does not expand."""
    try:
        return _expander_on(node, task, spec).expand(template)
    except TemplateError:
        return ""


def _expander_on(node: Node, task: Task, spec: ServiceSpec) -> Expander:
    """Return an expander that works as the node's would, using the node's record."""
    host = ContainerHost(
        cluster_id=ClusterID(""),
        node_id=node.id,
        description=node.description or NodeDescription(),
        api_version=(1, 51),
    )
    return Expander(template_fields(task, spec, host))


def template_fields(task: Task, spec: ServiceSpec, place: ContainerHost) -> Struct:
    """The values available to the templates in a task's spec."""
    platform = place.description.platform
    return context(
        service={"ID": task.service_id, "Name": spec.name, "Labels": spec.labels},
        node={"ID": place.node_id, "Hostname": place.description.hostname},
        platform={"Architecture": platform.architecture, "OS": platform.os},
        task={
            "ID": task.id,
            "Name": task_name(task, spec.name),
            "Slot": str(task.shown_slot) if task.slot else task.node_id,
        },
    )


def _container_spec(spec: ServiceSpec) -> ContainerSpec:
    container = spec.task_template.container_spec
    if container is None or not container.image:
        raise InvalidArgumentError("dockerexec: image required")
    return container


def _expand(
    what: str,
    text: str,
    expander: Expander,
    *,
    entry: str | None = None,
    secrets: Mapping[str, bytes] | None = None,
) -> str:
    """Expand the templates in `text`.  As in Docker, an error names `what` and quotes the entry."""
    try:
        return expander.expand(text, secrets)
    except TemplateError as error:
        quotes = "" if entry is None else quoted(entry)
        raise InvalidArgumentError(f"expanding {what}{quotes}: {error}") from error


def _expand_hostname(container: ContainerSpec, expander: Expander) -> str:
    """Expand the hostname.  Raises InvalidArgumentError if the result is too long."""
    name = _expand("hostname failed", container.hostname, Expander(expander.fields, OF_HOSTNAME))
    if len(name.encode()) > MOST_HOSTNAME_BYTES:
        raise InvalidArgumentError(
            f"the hostname {name} has {len(name)} characters; the limit is {MOST_HOSTNAME_BYTES}: "
            "choose a shorter one for the service"
        )
    return name


def hostname_of(task: Task, spec: ServiceSpec, node: Node) -> str:
    """Return the hostname of a task's container on a node, or "" if the slot has no stable one."""
    container = spec.task_template.container_spec
    if not (container and container.hostname):
        return default_hostname(task, spec)
    try:
        return _expand_hostname(_container_spec(spec), _expander_on(node, task, spec))
    except InvalidArgumentError:
        return ""  # Such a task has no container either.


def _build_labels(task: Task, spec: ServiceSpec, host: ContainerHost) -> Labels:
    """Return the user's labels, overridden by Swarm's six and the cluster label."""
    return {
        **_container_spec(spec).labels,
        "com.docker.swarm.task": "",
        TASK_ID_LABEL: task.id,
        TASK_NAME_LABEL: task_name(task, spec.name),
        NODE_ID_LABEL: host.node_id,
        SERVICE_ID_LABEL: task.service_id,
        SERVICE_NAME_LABEL: spec.name,
        CLUSTER_LABEL: host.cluster_id,
    }


def _expand_env(
    task: Task, container: ContainerSpec, expander: Expander, secrets: Mapping[str, bytes]
) -> tuple[str, ...]:
    """Expand the values of the variables but not their names, and append the claimed resources."""
    env = []
    for entry in container.env:
        name, equals, value = entry.partition("=")
        what = "env failed: expanding env "
        env.append(name + equals + _expand(what, value, expander, entry=entry, secrets=secrets))
    return (*env, *_list_resource_variables(task.generic_resources))


def _expand_commands(
    container: ContainerSpec, expander: Expander, secrets: Mapping[str, bytes]
) -> ContainerSpec:
    """Expand the words that call `secret`.  The braces in all others stay text."""

    def expand(what: str, words: Sequence[str]) -> tuple[str, ...]:
        return tuple(
            _expand(f"{what} failed", word, expander, secrets=secrets)
            if calls("secret", word)
            else word
            for word in words
        )

    replace = msgspec.structs.replace
    check = container.healthcheck
    return replace(
        container,
        command=expand("the entrypoint", container.command),
        args=expand("the command", container.args),
        healthcheck=check and replace(check, test=expand("the health check", check.test)),
    )


def _list_resource_variables(resources: tuple[GenericResource, ...]) -> list[str]:
    """Return `DOCKER_RESOURCE_GPU=a,b` for named resources, `DOCKER_RESOURCE_SSD=2` for counts."""
    values: dict[str, list[str]] = {}
    for resource in resources:
        if named := resource.named_resource_spec:
            values.setdefault(named.kind, []).append(named.value)
        elif counted := resource.discrete_resource_spec:
            values.setdefault(counted.kind, []).append(str(counted.value))
    return [
        f"DOCKER_RESOURCE_{kind.upper()}={','.join(amounts)}" for kind, amounts in values.items()
    ]


def _cap_cpu_limit(config: HostConfig, host: ContainerHost) -> HostConfig:
    """Lower the CPU limit to the node's cores, because the engine refuses a higher one."""
    cores = host.description.resources.nano_cpus
    is_above = 0 < cores < config.nano_cpus
    return msgspec.structs.replace(config, nano_cpus=cores) if is_above else config


def _build_host_config(
    task: Task, spec: ServiceSpec, networks: TaskNetworks, expander: Expander, files_at: str
) -> HostConfig:
    container = _container_spec(spec)
    resources = spec.task_template.resources
    limits = (resources and resources.limits) or Limits()
    dns = container.dns_config or DNSConfig()
    swap_bytes, swappiness = spec.swap_settings or (None, None)
    return HostConfig(
        network_mode=networks.endpoints[0].network if networks.endpoints else "default",
        restart_policy=RestartPolicy(),
        # The record leaves out its default type; the engine has no default.
        mounts=tuple(
            {**msgspec.to_builtins(mount), "Type": mount.type}
            for mount in (
                *(_expand_mount(mount, expander) for mount in hide_stores(container.mounts)),
                *payload_mounts(container, files_at),
            )
        ),
        memory=limits.memory_bytes,
        memory_swap=_add_swap(limits.memory_bytes, swap_bytes),
        memory_swappiness=None if swappiness == -1 else swappiness,
        nano_cpus=limits.nano_cpus,
        pids_limit=limits.pids,
        ulimits=tuple(
            {"Name": ulimit.name, "Soft": ulimit.soft, "Hard": ulimit.hard}
            for ulimit in container.ulimits
        ),
        sysctls=with_loose_filter(container.sysctls, networks),
        cap_add=container.capability_add,
        cap_drop=container.capability_drop,
        group_add=container.groups,
        dns=name_servers(dns.nameservers, networks),
        dns_search=dns.search,
        dns_options=dns_options(dns.options, networks),
        extra_hosts=_extra_hosts(container.hosts),
        init=container.init,
        readonly_rootfs=container.read_only,
        oom_score_adj=container.oom_score_adj,
        security_opt=security_options(container.privileges),
        log_config=_log_config(spec.task_template.log_driver or task.log_driver),
        port_bindings=_port_bindings(spec, networks.host_addresses),
        isolation="" if container.isolation == "default" else container.isolation,
    )


def _add_swap(memory_bytes: int, swap_bytes: int | None) -> int:
    """Return the engine's limit of memory and swap together: 0 for its default, and -1 for none."""
    if swap_bytes is None:
        return 0
    return -1 if swap_bytes == -1 else memory_bytes + swap_bytes


def _expand_mount(mount: Mount, expander: Expander) -> Mount:
    """Expand a mount's templates.  The record's fields already have the engine's names."""
    options = mount.volume_options
    if options is not None:
        labels = _expand_values("labels", options.labels, expander)
        driver = options.driver_config
        if driver is not None:
            driver_options = _expand_values("driver config", driver.options, expander)
            driver = msgspec.structs.replace(driver, options=driver_options)
        options = msgspec.structs.replace(options, labels=labels, driver_config=driver)
    return msgspec.structs.replace(
        mount,
        source=_expand(f"{_MOUNT_ERROR} source ", mount.source, expander, entry=mount.source),
        target=_expand(f"{_MOUNT_ERROR} target ", mount.target, expander, entry=mount.target),
        volume_options=options,
    )


def _expand_values(what: str, values: Labels, expander: Expander) -> Labels:
    error_prefix = f"mounts failed: expanding volume {what}: expanding map entry "
    return {
        name: _expand(f"{error_prefix}{quoted(name)}=", text, expander, entry=text)
        for name, text in values.items()
    }


def _extra_hosts(hosts: tuple[str, ...]) -> tuple[str, ...]:
    """Convert lines of a hosts file: `10.0.0.1 db pg` becomes `db:10.0.0.1` and `pg:10.0.0.1`."""
    entries = (entry.split() for entry in hosts)
    return tuple(f"{name}:{address}" for address, *names in filter(None, entries) for name in names)


def _log_config(driver: Driver | None) -> LogConfig | None:
    return None if driver is None else LogConfig(driver.name, driver.options)


def _port_bindings(
    spec: ServiceSpec, node_addresses: Sequence[str]
) -> dict[str, tuple[PortBinding, ...]]:
    """Return the bindings of the ports with mode=host.

    For port 0 the engine chooses.  One target may be published several times.  A port with
    addresses is bound on those of `node_addresses` that match, which may be none.
    """
    bindings: dict[str, tuple[PortBinding, ...]] = {}
    limited = host_bindings(spec)
    for port in spec.ports:
        if not port.is_ingress:
            key = f"{port.target_port}/{port.protocol or 'tcp'}"
            published = str(port.published_port) if port.published_port else ""
            addresses = limited.get(Key.of(port.protocol, port.published_port, port.target_port))
            bound = on_host(addresses, node_addresses) if addresses else [""]
            for address in bound:
                bindings[key] = (*bindings.get(key, ()), PortBinding(published, address))
    return bindings


def _stop_timeout(container: ContainerSpec) -> int | None:
    """Return the grace period in whole seconds, rounded up so that the engine gives no less."""
    grace = container.stop_grace_period
    if grace is None:
        return None
    return (grace + SECOND - 1) // SECOND
