"""Lists the fields of a spec that reach beyond the caller's stacks, each with the grant it needs.

A limited caller has rights only to some stacks. A grant is an extra permission, such as `port=443`
or `privileged`. A `Need` pairs a field with the grant that allows it, and `Need(field, "")` means
that no grant can allow the field. `writes` compares the needs with the grants that the caller has.
This module does no I/O.
"""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.api.access import grants
from swarmd.api.access.images import image_grant, is_alias, may_be_id
from swarmd.api.access.known_fields import unknown_fields
from swarmd.api.access.ownership import Spec, known_stacks, stack_of, stack_of_name
from swarmd.lib.memo import Memo
from swarmd.model import settings
from swarmd.model.containers import container_options as options
from swarmd.model.containers.capabilities import capabilities
from swarmd.model.containers.docker_socket import SWARM
from swarmd.model.deployment.project import container_name
from swarmd.model.names import (
    BUILT,
    NAMESPACE_LABEL,
    PREDEFINED_NETWORKS,
    built_prefix,
    is_stack_pattern,
    match_stack,
)
from swarmd.model.network import ENCRYPTED, MTU_OPTION, NetworkSpec
from swarmd.model.networking.extensions import EXTENDS_LABEL
from swarmd.model.payload import payload_references
from swarmd.model.routing import routes
from swarmd.model.scheduling.constraints import OF_ANOTHER, spread_keys, topology_terms
from swarmd.model.scheduling.dependencies import dependencies
from swarmd.model.spec import (
    BindOptions,
    ContainerSpec,
    Mount,
    Privileges,
    ResourceRequirements,
    SELinuxContext,
    ServiceSpec,
    VolumeOptions,
)
from swarmd.model.storage.data_labels import OLD_COPY
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.user import Rights
from swarmd.routes.secrets import find_secret, named_secrets
from swarmd.stacks import docker_socket
from swarmd.stacks.content import everything, live
from swarmd.store.entry import Kind
from swarmd.store.usage import reservations
from swarmd.store.view import View

_CONTAINER = "TaskTemplate.ContainerSpec"
#: The engine gives these to every container, so a spec may drop all and add some back.
_USUAL_CAPABILITIES = capabilities(
    "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP "  # noqa: SIM905
    "SETGID SETPCAP SETUID SYS_CHROOT".split()
)
_USUAL_ULIMITS = ("core", "nofile", "nproc", "stack")
_USUAL_SYSCTLS = ("net.core.somaxconn", "net.ipv4.ip_unprivileged_port_start")
_LOCAL_LOGS = ("", "json-file", "local", "none")
#: The settings that touch nothing but their own service.  Any other `swarmd.*` label needs a grant.
OWN_SETTINGS = frozenset(
    f"swarmd.{name}"
    for name in """
        autoscale backup backup-command backup-keep backup-mode backup-trial catch-up concurrency
        canary depends-on early-names ipv6 max min min-running move-after one-shot ordered port-map
        follow-image follow-image-action
        named-ports
        pre-pull prefer progress-deadline publish-on rebalance restart-max-delay restore-command
        scale-down-window scale-tolerance scale-up-window schedule shared-home sticky strategy time-limit
        time-zone timetable dump-covers one-off auto-rollback port-wait pull-policy health-wait
        compose start-deadline answer-check failover-max-loss mirror
        depends-on-optional domainname
    """.split()  # noqa: SIM905
)
_NODE_LABEL = re.compile(r"node\.labels\.([\w.-]+)", re.IGNORECASE)
#: The container options whose labels need no grant as such.  `_option_needs` checks their values.
_JUDGED_OPTIONS = frozenset(
    f"swarmd.{name}"
    for name in """
        api cpuset devices docker-socket gpu-capabilities gpu-driver gpus ipc pid post-start pre-stop
        privileged
    """.split()  # noqa: SIM905
)
#: Each of these grants allows its field without `privileged`.  It must be given exactly: whoever
#: grants a pattern such as `label=*` may not mean to give away the host.
_NARROWER_GRANTS = {
    f"{_CONTAINER}.Labels.{label}": f"label={label}" for label in (options.PID, options.IPC)
}
#: The container options that need no grant.  Probes are among them because a probe reaches only the
#: task's own network, and attaching a task to the host's network needs a grant already.
_FREE_OPTIONS = frozenset((options.READY, options.LIVE, options.SHM_SIZE, options.COMMAND_SECRETS))
#: The labels that define routes.  `_route_needs` checks the hosts and secrets that they name.
_ROUTE_LABELS = frozenset(
    label for label, setting in routes.SETTINGS.items() if setting.of == "service"
)
_SLOT_SUFFIX = "-{{.Task.Slot}}"
#: The maximum number of stacks that match one pattern.  Otherwise a caller could evade the limits
#: on a stack's objects by creating more stacks.
_MAX_STACKS_PER_PATTERN = 100


class Need(NamedTuple):
    """A field of a spec that a limited caller may not set by itself."""

    #: The field's path in Docker's JSON.
    field: str
    #: The grant that allows the field, or empty if none does.
    grant: str
    #: Whether the field names an object that does not exist.  In a spec that is already stored,
    #: such a field gives no access.
    is_dangling: bool = False


def object_needs(view: View, rights: Rights, kind: Kind, spec: Spec) -> Iterator[Need]:
    """Yield the needs of a new object, whose name must begin with the name of its stack."""
    if not _is_own(view, rights, spec, spec.name):
        yield Need(f"Name (it does not begin with {stack_of(spec)}_)", f"{kind}={spec.name}")
    pattern = match_stack(rights.stacks, stack_of(spec))
    if is_stack_pattern(pattern) and not view.services_in(stack_of(spec)):
        other_stacks = {member.stack for _, member in everything(view)} - {stack_of(spec)}
        if (
            sum(bool(match_stack([pattern], other)) for other in other_stacks)
            >= _MAX_STACKS_PER_PATTERN
        ):
            yield Need(f"having over {_MAX_STACKS_PER_PATTERN} stacks that match {pattern}", "")


def payload_needs(spec: Spec) -> Iterator[Need]:
    """Yield the needs of a secret or config."""
    yield from (Need(field, "") for field in unknown_fields(spec))
    yield from _label_needs("Labels", spec.labels, stack_of(spec))


def network_needs(spec: NetworkSpec) -> Iterator[Need]:
    """Yield the needs of a network.

    Choosing a subnet needs a grant, because it could cover the hosts' own addresses.
    """
    yield from payload_needs(spec)
    if spec.ingress:
        yield Need("Ingress", "")
    if EXTENDS_LABEL in spec.labels:
        yield Need(f"Labels[{EXTENDS_LABEL}]", "")
    restricted_fields = {
        "Driver": spec.is_node_local,
        "Options": spec.options.keys() - {ENCRYPTED, MTU_OPTION},
        "IPAM": spec.ipam_configs or spec.ipam_options,
        "ConfigFrom": spec.config_from,
    }
    yield from (
        Need(field, "network-options") for field, value in restricted_fields.items() if value
    )


def service_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of a stored spec, except those of `name_needs` and `placement_needs`."""
    for need in _host_needs(spec):
        narrower = _NARROWER_GRANTS.get(need.field, "")
        yield need._replace(grant=narrower) if narrower in rights.grants else need
    container = spec.task_template.container_spec or ContainerSpec()
    for index, mount in enumerate(container.mounts):
        is_named = mount.type == "volume" and mount.source
        if is_named and not _is_own_volume(view, rights, spec, mount.source):
            yield Need(f"{_CONTAINER}.Mounts[{index}].Source", f"volume={mount.source}")
    if grant := image_grant(view, container.image):
        yield Need(f"{_CONTAINER}.Image", grant)
    if not docker_socket.may_mount_swarmd(rights):
        yield from _find_socket_needs(view, spec)
    yield from _reference_needs(view, rights, spec)
    yield from _route_needs(view, rights, spec)
    for index, config in enumerate(spec.task_template.networks):
        field = f"TaskTemplate.Networks[{index}]"
        network = view.network(config.target)
        if config.target != "none" and not (network and rights.owns(stack_of(network.spec))):
            is_gone = network is None and config.target not in PREDEFINED_NETWORKS
            yield Need(field, f"network={network.spec.name if network else config.target}", is_gone)
        if config.driver_opts:
            yield Need(f"{field}.DriverOpts", "network-options")


def _find_socket_needs(view: View, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of a spec that gets swarmd's API socket.

    A spec gets the socket by mounting it, or by sharing the volumes or the PID namespace of another
    service (a partner) that mounts it.
    """
    container_options = options.options_of(spec)
    if SWARM in (spec.docker_socket, container_options.docker_socket):
        yield Need(f"{_CONTAINER}.Mounts (Docker's socket shows the swarm)", docker_socket.GRANT)
    for name in (
        container_options.pid_of,
        *(source.service for source in container_options.volumes_from),
    ):
        partner = view.service_named(name) if name else None
        if partner and view.spec(partner).docker_socket == SWARM:
            yield Need(
                f"{_CONTAINER}.Labels (they share the mounts of {name})", docker_socket.GRANT
            )


@Memo
def _host_needs(spec: ServiceSpec) -> tuple[Need, ...]:
    """Return the needs that follow from the spec alone.

    They are cached, because each write to a stack checks all of its specs.
    """
    return tuple(_find_host_needs(spec))


def _find_host_needs(spec: ServiceSpec) -> Iterator[Need]:
    template = spec.task_template
    container = template.container_spec or ContainerSpec()
    yield from (Need(field, "") for field in unknown_fields(spec))
    if template.runtime not in ("", "container"):
        yield Need("TaskTemplate.Runtime", "")
    yield from _image_needs(spec)
    yield from _label_needs("Labels", spec.labels, stack_of(spec), OWN_SETTINGS | _ROUTE_LABELS)
    exempt_labels = _JUDGED_OPTIONS | _FREE_OPTIONS | frozenset(options.PARTNER_LABELS)
    yield from _label_needs(f"{_CONTAINER}.Labels", container.labels, stack_of(spec), exempt_labels)
    yield from _option_needs(spec)
    yield from _kernel_needs(container)
    if template.log_driver and template.log_driver.name not in _LOCAL_LOGS:
        yield Need("TaskTemplate.LogDriver", f"log-driver={template.log_driver.name}")
    if template.log_driver and not template.log_driver.name and template.log_driver.options:
        yield Need("TaskTemplate.LogDriver.Options (name the driver)", "")
    if template.resources and _has_extra_swap(template.resources):
        yield Need("TaskTemplate.Resources.SwapBytes", f"label={options.MEMORY_SWAP}")
    if reservations(spec).generic_resources:
        yield Need("TaskTemplate.Resources.Reservations.GenericResources", "gpus")
    for index, port in enumerate(spec.ports):
        if port.published_port:
            yield Need(f"EndpointSpec.Ports[{index}]", f"port={port.published_port}")
    for index, mount in enumerate(container.mounts):
        yield from _mount_needs(spec, mount, f"{_CONTAINER}.Mounts[{index}]")


def _has_extra_swap(resources: ResourceRequirements) -> bool:
    """Return whether the spec asks for more swap than the engine's default, the memory limit.

    More swap needs a grant, because no quota counts swap.
    """
    memory_bytes = resources.limits.memory_bytes if resources.limits else 0
    return not 0 <= (resources.swap_bytes or 0) <= memory_bytes


def _image_needs(spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of an image reference that could name an image of somebody else.

    If the image cannot be pulled, a task runs the one that its engine already has.
    """
    image = spec.image
    field = f"{_CONTAINER}.Image"
    if image.startswith(BUILT) and not image.startswith(built_prefix(stack_of(spec))):
        yield Need(f"{field} (it was built for another stack)", "")
    if is_alias(image):
        yield Need(f"{field} (it names two registries)", "")
    if may_be_id(image):
        yield Need(f"{field} (it may be the id of any image: add a tag)", f"image={image}")


def _label_needs(
    field: str, labels: Mapping[str, str], stack: str, exempt_labels: frozenset[str] = frozenset()
) -> Iterator[Need]:
    if labels.get(NAMESPACE_LABEL, stack) != stack:
        yield Need(f"{field}.{NAMESPACE_LABEL} (it names another stack)", "")
    for label, value in labels.items():
        if value and label.startswith("swarmd.") and label not in exempt_labels:
            yield Need(f"{field}.{label}", f"label={label}")


def _route_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    # Traefik's labels count also while they are not read: the operator may turn that on later.
    source = "traefik.http.routers" if routes.has_traefik_routers(spec) else routes.ROUTE
    for host in dict.fromkeys(route.host for route in routes.claimed_routes(spec)):
        yield Need(f"Labels.{source}", f"host={host}")
    yield from route_secret_needs(view, rights, spec)


def route_secret_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of the secrets that a spec's routes name.

    Those secrets are looked up by name at each use.
    """
    for label, name in named_secrets(spec):
        # A secret that does not exist yet could later be created by another stack.
        secret = find_secret(view, stack_of(spec), name)
        if not (secret and rights.owns(stack_of(secret.spec))):
            yield Need(
                f"Labels.{label}",
                f"secret={secret.spec.name if secret else name}",
                is_dangling=not secret,
            )


def _option_needs(spec: ServiceSpec) -> Iterator[Need]:
    container_options = options.options_of(spec)
    field = f"{_CONTAINER}.Labels."
    if container_options.privileged:
        yield Need(field + options.PRIVILEGED, "privileged")
    for label, hooks in (
        (options.POST_START, container_options.post_start),
        (options.PRE_STOP, container_options.pre_stop),
    ):
        if any(hook.privileged for hook in hooks):
            yield Need(field + label, "privileged")
    for label, mode in ((options.PID, container_options.pid), (options.IPC, container_options.ipc)):
        if mode == "host":
            yield Need(field + label, "privileged")
    if container_options.gpus or container_options.gpu_driver or container_options.gpu_capabilities:
        yield Need(field + options.GPUS, "gpus")
    if container_options.api:  # its answers have the labels of all stacks
        yield Need(field + options.API, "discover")
    for device in container_options.devices:
        yield Need(field + options.DEVICES, f"device={device.source}")


def _kernel_needs(container: ContainerSpec) -> Iterator[Need]:
    for name in capabilities(container.capability_add):
        if name not in _USUAL_CAPABILITIES:
            yield Need(f"{_CONTAINER}.CapabilityAdd", f"capability={name}")
    for name in container.sysctls:
        if name not in _USUAL_SYSCTLS:
            yield Need(f"{_CONTAINER}.Sysctls", f"sysctl={name}")
    for ulimit in container.ulimits:
        if ulimit.name not in _USUAL_ULIMITS:
            yield Need(f"{_CONTAINER}.Ulimits", f"ulimit={ulimit.name}")
    if container.oom_score_adj < 0:
        yield Need(f"{_CONTAINER}.OomScoreAdj", "privileged")
    if container.isolation not in ("", "default"):
        yield Need(f"{_CONTAINER}.Isolation", "")
    privileges = container.privileges or Privileges()
    loosened = {
        "Seccomp": privileges.seccomp and privileges.seccomp.mode not in ("", "default"),
        "AppArmor": privileges.apparmor and privileges.apparmor.mode not in ("", "default"),
        "SELinuxContext": privileges.selinux_context not in (None, SELinuxContext()),
    }
    for name in filter(loosened.get, loosened):
        yield Need(f"{_CONTAINER}.Privileges.{name}", "unconfined")


def with_safe_binds(spec: ServiceSpec, rights: Rights) -> ServiceSpec:
    """Return the spec with non-recursive binds of the paths that the caller may only read.

    Engines before 25, and kernels before 5.12, leave the mounts below such a path writable.
    """

    def safe(mount: Mount) -> Mount:
        bind_options = mount.bind_options or BindOptions()
        may_write = grants.covers(rights.grants, grants.bind(mount.source, is_read_only=False))
        if (
            mount.type != "bind"
            or not mount.read_only
            or bind_options.read_only_force_recursive
            or may_write
        ):
            return mount
        return replace(mount, bind_options=replace(bind_options, non_recursive=True))

    container = spec.task_template.container_spec or ContainerSpec()
    if (mounts := tuple(map(safe, container.mounts))) == container.mounts:
        return spec
    template = replace(spec.task_template, container_spec=replace(container, mounts=mounts))
    return replace(spec, task_template=template)


def _mount_needs(spec: ServiceSpec, mount: Mount, field: str) -> Iterator[Need]:
    if mount.type == "bind":
        bind_options = mount.bind_options or BindOptions()
        is_read_only = mount.read_only and (
            bind_options.non_recursive or bind_options.read_only_force_recursive
        )
        # No grant can allow a template, or a path that ends in `:ro`: a writable mount of
        # `/data:ro` would look like the read-only mount of `/data`.
        is_literal_path = "{{" not in mount.source and not mount.source.endswith(":ro")
        yield Need(
            field, grants.bind(mount.source, is_read_only=is_read_only) if is_literal_path else ""
        )
        if bind_options.propagation in ("shared", "rshared"):
            yield Need(f"{field}.BindOptions.Propagation", "privileged")
    elif mount.type == "volume":
        volume = mount.volume_options or VolumeOptions()
        driver = volume.driver_config
        if driver and (driver.options or driver.name not in ("", "local")):
            name = driver.name or "local"
            yield Need(f"{field}.VolumeOptions.DriverConfig", f"volume-driver={name}")
        yield from _label_needs(f"{field}.VolumeOptions.Labels", volume.labels, stack_of(spec))
    elif mount.type != "tmpfs":
        yield Need(f"{field}.Type", "")


def _is_own(view: View, rights: Rights, spec: Spec, name: str) -> bool:
    """Whether the name belongs to one of the caller's stacks.

    A name with a template could expand to any name that begins with the text before the template.
    So the caller must also own every known stack whose names can begin with that text.
    """
    literal_prefix, is_template, _ = name.replace("{{.Service.Name}}", spec.name).partition("{{")
    literal_prefix = literal_prefix.rstrip()  # `{{-` trims the spaces before it
    if not rights.owns(stack_of_name(view, literal_prefix, (stack_of(spec), *rights.stacks))):
        return False
    reachable_stacks = (
        stack for stack in known_stacks(view) if f"{stack}_".startswith(literal_prefix)
    )
    return not is_template or all(map(rights.owns, reachable_stacks))


def _is_own_volume(view: View, rights: Rights, spec: ServiceSpec, source: str) -> bool:
    """Whether the volume belongs to the caller's stacks, and to no stack with a shorter name.

    For example, the volume `eu_data` of the stack `shop` has a name that the stack `shop_eu` could
    use too.
    """
    if not _is_own(view, rights, spec, source):
        return False
    stack = stack_of_name(view, source.replace("{{.Service.Name}}", spec.name), (stack_of(spec),))
    shorter_stacks = (stack[:at] for at, letter in enumerate(stack) if letter == "_")
    foreign_volumes = (
        mount.source.replace("{{.Service.Name}}", service.name)
        for other in shorter_stacks
        if not rights.owns(other)
        for service in view.services_in(other)
        for mount in (view.spec(service).task_template.container_spec or ContainerSpec()).mounts
    )
    return not any(name.startswith(f"{stack}_") for name in foreign_volumes)


def _reference_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    for reference in payload_references(spec.task_template.container_spec):
        member = live(view, (reference.kind, reference.name))
        if not (member and rights.owns(member.stack)):
            yield Need(
                f"{_CONTAINER}.{reference.kind.capitalize()}s",
                f"{reference.kind}={reference.name}",
                is_dangling=not member,
            )
    labels = (spec.task_template.container_spec or ContainerSpec()).labels
    sharing_labels = list(filter(labels.get, options.PARTNER_LABELS))
    for name in options.options_of(spec).shared:
        # Sharing with another stack's service also needs `label=`.  The grant `service=` is not
        # enough, because it may have been given only to allow a dependency.
        member = live(view, (Kind.SERVICE, name))
        partner_stack = member.stack if member else stack_of_name(view, name, (stack_of(spec),))
        if partner_stack != stack_of(spec):
            yield from (
                Need(f"{_CONTAINER}.Labels.{label}", f"label={label}") for label in sharing_labels
            )
    services_by_field = {
        f"Labels.{settings.DEPENDS_ON}": dependencies(spec),
        f"{_CONTAINER}.Labels.{' or '.join(sharing_labels)}": options.options_of(spec).shared,
    }
    for field, names in services_by_field.items():
        for name in names:
            if not _is_own_service(view, rights, spec, name):
                yield Need(field, f"service={name}")
    # A service that shares another service's home (the node with its data) adds its own volumes and
    # constraints to the moves and backups of that other service.
    if (owner := spec.labels.get(SHARED_HOME)) and not _is_own_service(view, rights, spec, owner):
        yield Need(f"Labels.{SHARED_HOME} (it names a service outside your stacks)", "")
    yield from find_constraint_needs(view, rights, spec)


def find_constraint_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of a placement that refers to the tasks or the data of another stack."""
    yield from _neighbour_needs(view, rights, spec)
    yield from _node_label_needs(view, rights, spec)


def _is_own_service(view: View, rights: Rights, spec: ServiceSpec, name: str) -> bool:
    member = live(view, (Kind.SERVICE, name))
    return rights.owns(member.stack) if member else _is_own(view, rights, spec, name)


def _neighbour_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of NEAR and APART constraints.

    They refer to the service with exactly that name, or else to the one in the spec's stack.
    """
    for name in (term.value for term in topology_terms(spec) if term.operator in OF_ANOTHER):
        full_name = f"{stack_of(spec)}_{name}"
        member = live(view, (Kind.SERVICE, name)) or live(view, (Kind.SERVICE, full_name))
        stack = member.stack if member else stack_of_name(view, name) or stack_of(spec)
        if not rights.owns(stack):
            yield Need(
                "TaskTemplate.Placement.Constraints", f"service={name}", is_dangling=not member
            )


def _node_label_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of placing tasks by a node label that marks where data is.

    Such a label marks the node of a replica's volumes (its home), or an outdated copy of a volume.
    Like a NEAR constraint, the label can lead to another stack's data.
    """
    texts = (*spec.constraints, *spread_keys(spec), spec.labels.get(settings.PREFER, ""))
    for label in _NODE_LABEL.findall(" ".join(texts)):
        service = settings.home_service(label)
        volume = label.removeprefix(OLD_COPY)
        if service and not _is_own_service(view, rights, spec, service):
            yield Need(f"placement by {label}", f"service={service}")
        elif volume != label and not _is_own(view, rights, spec, volume):
            yield Need(f"placement by {label}", f"volume={volume}")


def name_needs(view: View, rights: Rights, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the needs of the aliases and the hostname of a stored spec."""
    hostname = (spec.task_template.container_spec or ContainerSpec()).hostname
    for index, config in enumerate(spec.task_template.networks):
        field = f"TaskTemplate.Networks[{index}]"
        network = view.network(config.target)
        if network is None:
            continue
        owns_network = rights.owns(stack_of(network.spec))
        foreign_names = _names_of_others(view, rights, network.id)
        field_by_name = dict.fromkeys(config.aliases, f"{field}.Aliases")
        if replica := container_name(spec, 1):
            field_by_name[replica] = "Name"
        if hostname and (foreign_names or not owns_network):
            field_by_name[hostname] = f"{_CONTAINER}.Hostname"
            if settings.is_stateful(spec.labels) and not hostname.endswith(_SLOT_SUFFIX):
                field_by_name |= {
                    f"{hostname}.{alias}": field_by_name[hostname] for alias in config.aliases
                }
        is_private = owns_network and not foreign_names
        for name, name_field in field_by_name.items():
            if not _may_answer_to(view, rights, spec, name, None if is_private else foreign_names):
                yield Need(name_field, f"alias={name}")


def _names_of_others(view: View, rights: Rights, network_id: str) -> set[str]:
    """Return the DNS names, in lower case, that other stacks in this network may look up.

    These are the names of those stacks' services, in this network and in their other networks.  A
    service's short name, `web` for `shop_web`, counts only if it has that name in this network: the
    resolver keeps a short name for the service's own stack.
    """
    specs = (view.spec(service) for service in view.services().values())
    foreign_specs = [spec for spec in specs if not rights.owns(stack_of(spec))]
    attached_stacks = {
        stack_of(spec)
        for spec in foreign_specs
        if any(config.target == network_id for config in spec.task_template.networks)
    }
    return {
        name.lower()
        for spec in foreign_specs
        if stack_of(spec) in attached_stacks
        for config in spec.task_template.networks
        for name in (
            spec.name,
            container_name(spec, 1),
            (spec.task_template.container_spec or ContainerSpec()).hostname,
            *config.aliases,
        )
        if config.target == network_id or f"{stack_of(spec)}_{name}" != spec.name
    }


def _may_answer_to(
    view: View, rights: Rights, spec: ServiceSpec, name: str, foreign_names: set[str] | None
) -> bool:
    """Whether the service may use `name` in a network's DNS.

    `foreign_names` holds the names of other stacks in a shared network, and is None in a network
    that the stack has to itself.

    In a shared network, a name with a dot would catch the other stacks' calls to the internet.
    """
    lowered = name.lower().removeprefix("tasks.")
    stacks = known_stacks(view) | {stack_of_name(view, lowered)}
    foreign_stacks = (stack for stack in stacks if stack and not rights.owns(stack))
    if _is_own(view, rights, spec, name):
        return lowered not in (foreign_names or ())
    if any(lowered.startswith(f"{other.lower()}_") for other in foreign_stacks):
        return False
    without_slot = lowered.removesuffix(_SLOT_SUFFIX.lower())
    return foreign_names is None or not (
        lowered in foreign_names or "." in without_slot or "{{" in without_slot
    )
