"""Lists the fields of specs that `admission`, the check of limited callers' specs, can judge.

`admission` refuses a value in any other field. A field that is added to the model is therefore
closed to callers with limited rights until somebody decides which permission the field needs, and
lists the field here. This module does no I/O.
"""

from collections.abc import Iterator, Mapping

import msgspec

from swarmd.model import spec as model
from swarmd.model.network import IPAMConfig, NetworkSpec
from swarmd.model.payload import PayloadSpec

#: The names of each struct's known fields, separated by spaces.
KNOWN: Mapping[type, str] = {
    model.ServiceSpec: (
        "name labels task_template mode update_config rollback_config endpoint_spec reads_traefik "
        "docker_socket"
    ),
    model.TaskSpec: (
        "container_spec resources restart_policy placement networks log_driver force_update runtime"
    ),
    model.ContainerSpec: (
        "image labels command args hostname env dir user groups privileges init stop_signal tty "
        "open_stdin read_only mounts stop_grace_period healthcheck hosts dns_config secrets "
        "configs isolation sysctls capability_add capability_drop ulimits oom_score_adj"
    ),
    model.Privileges: "selinux_context seccomp apparmor no_new_privileges",
    model.SELinuxContext: "disable user role type level",
    model.Seccomp: "mode profile",
    model.AppArmor: "mode",
    model.Mount: "type source target read_only consistency bind_options volume_options tmpfs_options",
    model.BindOptions: (
        "propagation non_recursive create_mountpoint read_only_non_recursive "
        "read_only_force_recursive"
    ),
    model.VolumeOptions: "no_copy labels driver_config subpath",
    model.TmpfsOptions: "size_bytes mode options",
    model.Driver: "name options",
    model.Healthcheck: "test interval timeout start_period start_interval retries",
    model.DNSConfig: "nameservers search options",
    model.SecretReference: "file secret_id secret_name",
    model.ConfigReference: "file config_id config_name",
    model.FileTarget: "name uid gid mode",
    model.Ulimit: "name hard soft",
    model.ResourceRequirements: "limits reservations swap_bytes memory_swappiness",
    model.Limits: "nano_cpus memory_bytes pids",
    model.Reservations: "nano_cpus memory_bytes generic_resources",
    model.GenericResource: "named_resource_spec discrete_resource_spec",
    model.NamedResource: "kind value",
    model.DiscreteResource: "kind value",
    model.RestartPolicy: "condition delay max_attempts window",
    model.Placement: "constraints preferences max_replicas platforms",
    model.PlacementPreference: "spread",
    model.Spread: "spread_descriptor",
    model.Platform: "architecture os",
    model.NetworkAttachmentConfig: "target aliases driver_opts node_local is_encrypted",
    model.ServiceMode: "replicated global_ replicated_job global_job",
    model.Replicated: "replicas",
    model.ReplicatedJob: "max_concurrent total_completions",
    model.UpdateConfig: "parallelism delay failure_action monitor max_failure_ratio order",
    model.EndpointSpec: "mode ports",
    model.PortConfig: "name protocol target_port published_port publish_mode",
    NetworkSpec: (
        "name labels driver options internal attachable ingress enable_ipv6 ipam_configs "
        "ipam_options config_from"
    ),
    IPAMConfig: "subnet ip_range gateway auxiliary",
    PayloadSpec: "name labels templating generator",
}


def unknown_fields(value: object, path: str = "") -> Iterator[str]:
    """Yield the paths, as in Docker's JSON, of the fields that are set but not in `KNOWN`."""
    if isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from unknown_fields(item, f"{path}[{index}]")
    elif isinstance(value, msgspec.Struct):
        known_names = KNOWN.get(type(value), "").split()
        for name, json_name in zip(
            value.__struct_fields__, value.__struct_encode_fields__, strict=True
        ):
            field_value = getattr(value, name)
            field_path = f"{path}.{json_name}".removeprefix(".")
            if name in known_names:
                yield from unknown_fields(field_value, field_path)
            elif without_empty(msgspec.to_builtins(field_value)):
                yield field_path


def without_empty(value: object) -> object:
    """Return the JSON value without its null, false, zero and empty fields; "" is kept.

    Clients differ in whether they send such fields.
    """
    if isinstance(value, dict):
        parts = ((key, without_empty(part)) for key, part in value.items())
        return {key: part for key, part in parts if part or part == ""}
    return list(map(without_empty, value)) if isinstance(value, list | tuple) else value
