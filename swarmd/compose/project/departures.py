"""Says where a project's tasks will not behave as Compose's containers do.

The manual's table is in docs/guide/move-in.md.  One-shots, builds and uploads have their own lines.
"""

from collections.abc import Iterator, Mapping

from swarmd.compose import api, model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Remark
from swarmd.compose.project.mounts import DATA_DIRECTORY, UNNAMED
from swarmd.model.containers.docker_socket import DOCKER_PATH, normalize_path
from swarmd.model.containers.task_api import is_engine_socket
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.routing.routes import ROUTE, option

_EDITS = "edits of mounted files arrive only with `up`"
_WRITES = "writes to mounted folders stay in their volumes, and do not reach the project's folder"
_CLOSED = (
    "a container that is started by the socket can join only a network with `attachable: true`"
)
#: The plan shows these departures even without --verbose.
_ALWAYS_SHOWN = (_EDITS, _WRITES, _CLOSED)


def describe_departures(
    loaded: Loaded,
    stack: str,
    services: Mapping[str, api.ServiceSpec],
    known: Mapping[str, api.ServiceSpec],
) -> Iterator[str]:
    """Yield the plan's lines on the differences from Compose.

    `known` has earlier specs of the services.  A difference that already applied to a service's
    earlier spec is not reported again.
    """
    affected: dict[str, list[str]] = {}
    for short_name, written in sorted(loaded.written["services"].items()):
        if (name := name_in(stack, short_name)) in services:
            earlier = _check_service(loaded, stack, written, known[name]) if name in known else {}
            for text, applies in _check_service(loaded, stack, written, services[name]).items():
                names = affected.setdefault(text, [])
                if applies and not earlier.get(text):
                    names.append(short_name)
    if any(affected.values()):
        yield Remark("unlike under Compose:")
    for text, names in affected.items():
        if names:
            yield Remark(f"  {text}: {', '.join(names)}", text if text in _ALWAYS_SHOWN else "")


def _check_service(
    loaded: Loaded, stack: str, written: model.Service, spec: api.ServiceSpec
) -> dict[str, bool]:
    """Return the text of each departure, with whether it applies to the service."""
    template = spec["TaskTemplate"]
    container = template.get("ContainerSpec", {})
    mounts = container.get("Mounts", ())
    sources = [mount.get("Source", "") for mount in mounts]
    writable = [mount.get("Source", "") for mount in mounts if not mount.get("ReadOnly")]
    sources += [reference["ConfigName"] for reference in container.get("Configs", ())]
    sources += [reference["SecretName"] for reference in container.get("Secrets", ())]
    ports = spec.get("EndpointSpec", {}).get("Ports", ())
    has_ingress_port = any(port.get("PublishMode") != "host" for port in ports)
    has_own_policy = "restart" in written or "restart_policy" in written.get("deploy", {})
    check = container.get("Healthcheck", {})
    directory = f"{stack}_{DATA_DIRECTORY}"
    restarts_on_failure = template.get("RestartPolicy", {}).get("Condition") == "on-failure"
    has_enabled_check = bool(check) and check.get("Test") != ["NONE"]
    has_fixed_hostname = (
        spec["Labels"].get(COMPOSE) == "yes"
        and not written.keys() & {"hostname", "network_mode"}
        and DOCKER_PATH not in map(normalize_path, sources)
    )
    # A tool that only watches the engine mounts its socket read-only, by convention.
    may_start_containers = any(map(is_engine_socket, writable))
    networks = (
        loaded.model["networks"].get(key, {}) for key in written.get("networks") or ["default"]
    )
    has_closed_network = "network_mode" not in written and any(
        not (network.get("attachable") or network.get("external")) for network in networks
    )
    return {
        "volumes without a name outlast `down`": any(
            source.startswith(f"{stack}_{UNNAMED}") for source in sources
        ),
        _EDITS: any(source.startswith((directory, f"{stack}_file.")) for source in sources),
        _WRITES: any(source.startswith(directory) for source in writable),
        "a failed task restarts even without `restart`": restarts_on_failure and not has_own_policy,
        "an unhealthy task gets no connections, and is replaced": has_enabled_check,
        # The plan is shown before images are pulled.
        "an unhealthy task is replaced, if its image has a HEALTHCHECK": not check,
        "published ports answer on every node": has_ingress_port,
        "the host name never changes": has_fixed_hostname,
        "the host name has several addresses": has_ingress_port
        or bool(option(spec["Labels"], ROUTE)),
        "the engine's socket shows no labels of Compose": any(map(is_engine_socket, sources)),
        _CLOSED: may_start_containers and has_closed_network,
    }
