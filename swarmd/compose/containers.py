"""Converts a compose service to the ContainerSpec of Docker's API."""

from collections.abc import Mapping

from swarmd.compose import model
from swarmd.compose.dialects.relations import container_labels
from swarmd.compose.reading.document import Json, Place
from swarmd.lib.golang import nanoseconds
from swarmd.model.containers.capabilities import effective_capabilities
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.per_slot import PER

#: For each mount type, the option groups that it accepts, and whether it needs a source: True if
#: the source is required, False if it is forbidden, and None if it is optional.
_MOUNT_TYPES: Mapping[str, tuple[tuple[str, ...], bool | None]] = {
    "volume": (("volume",), None),
    "bind": (("bind",), True),
    "tmpfs": (("tmpfs",), False),
    "npipe": ((), True),
    "cluster": (("cluster",), True),
    "image": (("image",), True),
}
_OPTION_GROUPS = ("volume", "image", "tmpfs", "bind", "cluster")


def container_spec(
    service: model.Service, volumes: Mapping[str, model.Volume], stack: str, at: Place
) -> dict[str, Json]:
    """Build the service's ContainerSpec.  Raises ComposeError."""
    grace = service.get("stop_grace_period")
    cap_add, cap_drop = effective_capabilities(
        service.get("cap_add", []), service.get("cap_drop", [])
    )
    spec: dict[str, Json] = {
        "Image": service.get("image", ""),
        "Labels": _labels(service, stack),
        "Command": service.get("entrypoint"),
        "Args": service.get("command"),
        "Hostname": service.get("hostname"),
        "Env": _environment(service),
        "Dir": service.get("working_dir"),
        "User": service.get("user"),
        "Groups": service.get("group_add"),
        "Init": service.get("init"),
        "StopSignal": service.get("stop_signal"),
        "TTY": service.get("tty"),
        "OpenStdin": service.get("stdin_open"),
        "ReadOnly": service.get("read_only"),
        "Mounts": [
            _mount(mount, volumes, stack, at / "volumes") for mount in service.get("volumes", [])
        ],
        "StopGracePeriod": None if grace is None else nanoseconds(grace),
        "Healthcheck": _healthcheck(service, at / "healthcheck"),
        "Hosts": _hosts(service),
        "DNSConfig": _dns(service),
        "Isolation": service.get("isolation"),
        "Sysctls": service.get("sysctls"),
        "CapabilityAdd": cap_add,
        "CapabilityDrop": cap_drop,
        "Ulimits": _ulimits(service),
        "OomScoreAdj": service.get("oom_score_adj"),
    }
    # Docker's stack command always sends Privileges, so swarmd must too when it updates such a
    # stack.  Leaving them out would count as a change, and every task would be replaced.
    privileges: dict[str, Json] = {"CredentialSpec": _credentials(service, at / "credential_spec")}
    return {**given(spec), "Privileges": given(privileges)}


def given(spec: Mapping[str, Json]) -> dict[str, Json]:
    """Return the spec without the empty values that Go's `omitempty` would omit.

    A field that is a pointer in Go keeps its zero value.
    """
    return {
        key: value
        for key, value in spec.items()
        if value is not None and (key in _GO_POINTER_FIELDS or value not in ("", [], {}, 0))
    }


#: The fields that are pointers in Go, so that an explicit zero differs from an absent value.
_GO_POINTER_FIELDS = frozenset(
    {"Init", "StopGracePeriod", "Delay", "MaxAttempts", "Window", "EnableIPv6"}
)


def volume_name(stack: str, name: str, volume: model.Volume) -> str:
    """Return the name that the engines use for a volume of the files."""
    return volume.get("name") or f"{stack}_{name}"


def _labels(service: model.Service, stack: str) -> model.Labels:
    labels = container_labels(service, stack)
    for options in service.get("options", {}).values():
        labels |= options
    return {**labels, **service.get("labels", {}), NAMESPACE_LABEL: stack}


def _environment(service: model.Service) -> list[str]:
    variables = service.get("environment", {})
    return sorted(name if value is None else f"{name}={value}" for name, value in variables.items())


def _hosts(service: model.Service) -> list[str]:
    """Convert `extra_hosts` from `name:address` to the API's `address name`."""
    entries = [line.partition(":") for line in service.get("extra_hosts", [])]
    return [f"{address} {name}" for name, _, address in entries]


def _dns(service: model.Service) -> Json:
    return given(
        {
            "Nameservers": service.get("dns"),
            "Search": service.get("dns_search"),
            "Options": service.get("dns_opt"),
        }
    )


def _healthcheck(service: model.Service, at: Place) -> Json:
    check = service.get("healthcheck")
    if check is None:
        return None
    if check.get("disable"):
        if check.get("test") and not at.is_compose:
            raise at.refusal("test and disable can't be set at the same time")
        return {"Test": ["NONE"]}
    return given(
        {
            "Test": check.get("test"),
            "Interval": nanoseconds(check.get("interval", "0")),
            "Timeout": nanoseconds(check.get("timeout", "0")),
            "StartPeriod": nanoseconds(check.get("start_period", "0")),
            "StartInterval": nanoseconds(check.get("start_interval", "0")),
            "Retries": check.get("retries"),
        }
    )


def _ulimits(service: model.Service) -> list[Json]:
    ulimits: list[Json] = []
    for name, limit in sorted(service.get("ulimits", {}).items()):
        soft, hard = (limit, limit) if isinstance(limit, int) else (limit["soft"], limit["hard"])
        ulimits.append({"Name": name, "Hard": hard, "Soft": soft})
    return ulimits


def _credentials(service: model.Service, at: Place) -> Json:
    spec = service.get("credential_spec")
    if not spec:
        return None
    words = [f'"{key.capitalize()}"' for key in ("config", "file", "registry") if key in spec]
    if len(words) > 1:
        listed = ", ".join(words[:-1])
        if len(words) > 2:
            listed += ","
        raise at.refusal(f"invalid credential spec: cannot specify both {listed} and {words[-1]}")
    return {"File": spec["file"]} if "file" in spec else {"Registry": spec.get("registry", "")}


def _mount(
    mount: model.Mount, volumes: Mapping[str, model.Volume], stack: str, at: Place
) -> dict[str, Json]:
    kind = mount.get("type") or "volume"
    _check_mount(mount, kind, at)
    source = mount.get("source", "")
    spec: dict[str, Json] = {
        "Type": kind,
        "Source": source,
        "Target": mount.get("target"),
        "ReadOnly": mount.get("read_only"),
        "Consistency": mount.get("consistency"),
        PER: mount.get("per"),
    }
    options: dict[str, Json] = {}
    match kind:
        case "volume" if source:
            volume = _volume(source, volumes, at)
            spec["Source"] = volume_name(stack, source, volume)
            options["VolumeOptions"] = _volume_options(mount, volume, stack)
        case "cluster":
            options["ClusterOptions"] = {}
            if not source.startswith("group:"):
                spec["Source"] = volume_name(stack, source, _volume(source, volumes, at))
        case "bind" if "bind" in mount:
            bind = mount["bind"]
            options["BindOptions"] = given(
                {
                    "Propagation": bind.get("propagation"),
                    "CreateMountpoint": bind.get("create_host_path"),
                }
            )
        case "tmpfs" if "tmpfs" in mount:
            tmpfs = mount["tmpfs"]
            options["TmpfsOptions"] = given(
                {
                    "SizeBytes": tmpfs.get("size"),
                    "Mode": tmpfs.get("mode"),
                    "Options": [[option] for option in tmpfs.get("options", [])],
                }
            )
        case "image" if "image" in mount:
            options["ImageOptions"] = given({"Subpath": mount["image"].get("subpath")})
    return {**given(spec), **options}


def _check_mount(mount: model.Mount, kind: str, at: Place) -> None:
    if kind not in _MOUNT_TYPES:
        raise at.refusal("volume type must be volume, bind, tmpfs, npipe, or cluster")
    groups, wants_source = _MOUNT_TYPES[kind]
    has_source = bool(mount.get("source"))
    if wants_source is True and not has_source:
        raise at.refusal(f"invalid {kind} source, source cannot be empty")
    if wants_source is False and has_source:
        raise at.refusal(f"invalid {kind} source, source must be empty")
    if at.is_compose:
        return  # Compose ignores the options of other types
    for group in _OPTION_GROUPS:
        if group in mount and group not in groups:
            raise at.refusal(f"{group} options are incompatible with type {kind}")


def _volume(source: str, volumes: Mapping[str, model.Volume], at: Place) -> model.Volume:
    if source not in volumes:
        raise at.error(f'service {at.service}: undefined volume "{source}"')
    return volumes[source]


def _volume_options(mount: model.Mount, volume: model.Volume, stack: str) -> Json:
    mount_options = mount.get("volume", {})
    options: dict[str, Json] = {
        "NoCopy": mount_options.get("nocopy"),
        "Subpath": mount_options.get("subpath"),
    }
    if volume.get("external"):
        return given(options)
    options["Labels"] = {**volume.get("labels", {}), NAMESPACE_LABEL: stack}
    options["DriverConfig"] = given(
        {"Name": volume.get("driver"), "Options": volume.get("driver_opts")}
    )
    return given(options)
