"""Parses the containers and networks of Docker Compose, and builds the requests that restore them."""

import json
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from swarmd.engine.observe import decoded
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.storage.undeclared import UNDECLARED_DATA, has_undeclared_data
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, is_within
from swarmd.ports.compose import MAX_WRITTEN_DIRECTORIES, ComposeContainer, ComposeMount

_PREFIX = "com.docker.compose."
_REPLACES_LABEL = "io.swarmd.replaces"
#: Matches the overlay networks, to which the data plane connects containers.
_OVERLAY = re.compile("swarmd-[0-9a-z]{25}")
_ENDPOINT_KEYS = ("Aliases", "Links", "IPAMConfig", "DriverOpts", "GwPriority")
_NETWORK_KEYS = (
    "Name",
    "Driver",
    "IPAM",
    "Internal",
    "Attachable",
    "EnableIPv4",
    "EnableIPv6",
    "Options",
    "Labels",
)
#: The `Kind` of a deleted path in a container's changes.
_DELETED = 2
#: A written directory is reported with at most this many parts of its path.
_MAX_DEPTH = 3
#: Matches temporary files, caches, and the mount point of `init: true`.
_DISPOSABLE = re.compile(
    r"^/(tmp|run|dev|var/(tmp|run|lock))(/|$)|/(\.?cache|__pycache__)(/|$)"
    r"|\.(pid|sock|lock)$|/sbin/docker-init$"
)


def parse_container(data: bytes) -> ComposeContainer | None:
    """Parse `GET /containers/{id}/json`.  Return None if only its image has Compose's labels."""
    inspected = decoded(data, dict[str, Any])
    labels = inspected["Config"]["Labels"]
    policy = inspected["HostConfig"]["RestartPolicy"]
    is_one_off = labels.get(f"{_PREFIX}oneoff") == "True"  # Compose 1 gives these no config hash.
    is_made_by_compose = is_one_off or f"{_PREFIX}config-hash" in labels
    if not is_made_by_compose or TASK_ID_LABEL in labels:
        return None
    number = labels.get(f"{_PREFIX}container-number", "")
    dependencies = labels.get(f"{_PREFIX}depends_on", "").split(",")
    mounts = [
        _parse_mount(mount)
        for mount in inspected["Mounts"] or ()
        if mount["Type"] in ("volume", "bind")
    ]
    shares_network = inspected["HostConfig"].get("NetworkMode", "").startswith("container:")
    mounts += _list_undeclared_data(inspected)
    return ComposeContainer(
        id=inspected["Id"],
        name=inspected["Name"].removeprefix("/"),
        service=labels.get(f"{_PREFIX}service", ""),
        number=int(number) if number.isdecimal() else 1,
        is_one_off=is_one_off,
        is_running=inspected["State"]["Running"],
        started_at=inspected["State"]["StartedAt"],
        hostname="" if shares_network else inspected["Config"]["Hostname"],
        image=inspected["Config"]["Image"],
        image_id=inspected["Image"],
        manifest_digest=(inspected.get("ImageManifestDescriptor") or {}).get("digest", ""),
        restart_policy=(policy["Name"] or "no", policy["MaximumRetryCount"]),
        depends_on=tuple(entry.partition(":")[0] for entry in dependencies if entry),
        conditions=_parse_conditions(dependencies),
        request=json.dumps({**inspected["Config"], "HostConfig": inspected["HostConfig"]}),
        replaces=labels.get(_REPLACES_LABEL, ""),
        mounts=tuple(sorted(mounts, key=lambda mount: mount.target)),
        endpoints={
            name: json.dumps(
                {"Container": inspected["Id"], "EndpointConfig": _select(endpoint, _ENDPOINT_KEYS)}
            )
            for name, endpoint in (inspected["NetworkSettings"]["Networks"] or {}).items()
            if not _OVERLAY.fullmatch(name)
        },
    )


def _parse_conditions(dependencies: Iterable[str]) -> dict[str, str]:
    """Map each service to its condition, given entries such as `db:service_healthy:false`."""
    conditions = {}
    for entry in dependencies:
        service, *settings = entry.split(":")
        if settings:
            conditions[service] = settings[0]
    return conditions


def _parse_mount(mount: dict[str, Any]) -> ComposeMount:
    return ComposeMount(
        source=mount.get("Name") or posixpath.normpath(mount["Source"]),
        target=posixpath.normpath(mount["Destination"]),
        is_writable=mount["RW"],
        is_anonymous=bool(re.fullmatch("[0-9a-f]{64}", mount.get("Name", ""))),
    )


def _list_undeclared_data(inspected: dict[str, Any]) -> list[ComposeMount]:
    """Return a mount for a known data store's directory, as if its image declared a volume there."""
    config = inspected["Config"]
    host_config = inspected["HostConfig"]
    targets = [mount["Destination"] for mount in inspected["Mounts"] or ()]
    targets += host_config.get("Tmpfs") or ()
    if (
        host_config.get("ReadonlyRootfs")
        or config.get("WorkingDir") != UNDECLARED_DATA
        or UNDECLARED_DATA in map(posixpath.normpath, targets)
        or not has_undeclared_data(
            config["Image"], config.get("Entrypoint") or (), config.get("Cmd") or ()
        )
    ):
        return []
    source = f"{inspected['Id']}:{UNDECLARED_DATA}"
    # The directory counts as having files, because the data store may first write them when it stops.
    return [
        ComposeMount(
            source=source,
            target=UNDECLARED_DATA,
            is_anonymous=True,
            content="files",
            is_in_container=True,
        )
    ]


def list_written_directories(changes: bytes, targets: Collection[str]) -> tuple[str, ...]:
    """Return `Writes.directories`, given the response of `GET /containers/{id}/changes`.

    Paths below `targets`, the targets of the container's mounts, are left out.
    """
    listed = [] if changes.strip() == b"null" else decoded(changes, list[dict[str, Any]])
    kinds = {item["Path"]: item["Kind"] for item in listed}
    parents = set(map(posixpath.dirname, kinds))
    directories = set[str]()
    for path, kind in kinds.items():
        # The engine also lists each directory above a changed file.
        if kind == _DELETED or path in parents or _DISPOSABLE.search(path):
            continue
        if not any(is_within(path, target) for target in targets):
            components = posixpath.dirname(path).split("/")  # the first one is empty
            directories.add("/".join(components[: _MAX_DEPTH + 1]))
    outermost = (
        directory for directory in directories if directories.isdisjoint(_list_ancestors(directory))
    )
    return tuple(sorted(outermost)[:MAX_WRITTEN_DIRECTORIES])


def _list_ancestors(path: str) -> Iterator[str]:
    """Yield a path's ancestors except the root, whose own files say nothing about its directories."""
    while (path := posixpath.dirname(path)) not in ("/", ""):
        yield path


def _select(values: dict[str, Any], keys: Iterable[str]) -> dict[str, Any]:
    return {key: values[key] for key in keys if key in values}


def build_network_request(inspected: bytes) -> bytes:
    """Return the request that recreates a network, given the response of `GET /networks/{id}`."""
    settings = _select(decoded(inspected, dict[str, Any]), _NETWORK_KEYS)
    for pool in (settings.get("IPAM") or {}).get("Config") or ():
        if gateway := pool.get("Gateway"):
            # Engines report it with a prefix length, which they refuse as input: moby/moby#49520.
            pool["Gateway"] = gateway.partition("/")[0]
    return json.dumps({**settings, "CheckDuplicate": True}).encode()


def list_variables(container: ComposeContainer) -> list[str]:
    """Return the container's environment variables as `NAME=VALUE`."""
    return json.loads(container.request).get("Env") or []


def drop_subnets(network_request: bytes) -> bytes:
    """Return the network request without its subnets, so that the engine chooses them."""
    request = json.loads(network_request)
    request["IPAM"]["Config"] = []
    return json.dumps(request).encode()


def build_replacement_request(
    container: ComposeContainer, volumes: Mapping[str, str], names: Mapping[str, str]
) -> bytes:
    """Return the request that recreates a container, in its first network.

    `volumes` has the names of its anonymous volumes by their targets.  `names` has the names of the
    containers that it refers to, by their ids.
    """
    with_names = re.sub(
        "[0-9a-f]{64}", lambda match: names.get(match[0], match[0]), container.request
    )
    request = json.loads(with_names)
    host_config = request["HostConfig"]
    policy, max_retries = container.restart_policy
    mounts = [
        mount
        for mount in host_config.get("Mounts") or ()
        if posixpath.normpath(mount["Target"]) not in volumes
    ]
    bound_sources = {bind.partition(":")[0] for bind in host_config.get("Binds") or ()}
    for target, name in volumes.items():
        if name not in bound_sources:
            mounts.append({"Type": "volume", "Source": name, "Target": target})
    host_config |= {
        "Mounts": mounts,
        "RestartPolicy": {"Name": policy, "MaximumRetryCount": max_retries},
    }
    network = host_config.get("NetworkMode", "")
    if endpoint := container.endpoints.get(network):
        settings = json.loads(endpoint)["EndpointConfig"]
        request["NetworkingConfig"] = {"EndpointsConfig": {network: settings}}
    uses_host_name = host_config.get("UTSMode") == "host"
    request |= {"Image": container.image, "Hostname": "" if uses_host_name else container.hostname}
    if network.startswith("container:"):
        # The exposed ports come from the image.  The engine refuses a request that names any for a
        # container that shares another's network.
        request["ExposedPorts"] = None
    request["Labels"][_REPLACES_LABEL] = container.replaces
    return json.dumps(request).encode()


def build_holder_request(image_id: str, volumes: Iterable[str]) -> bytes:
    """Return the request for a container that never runs, and protects volumes from removal."""
    options = {"Type": "volume", "ReadOnly": True, "VolumeOptions": {"NoCopy": True}}
    mounts = [{**options, "Source": name, "Target": f"/held/{name}"} for name in volumes]
    request = {
        "Image": image_id,
        "Entrypoint": ["/never-started"],
        # An image that Compose built has the project's label.
        "Labels": {COMPOSE_PROJECT_LABEL: ""},
        "HostConfig": {"NetworkMode": "none", "Mounts": mounts},
    }
    return json.dumps(request).encode()
