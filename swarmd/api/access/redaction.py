"""Filters responses for read-only callers, keeping only the fields that are listed here.

Commands, mounts, options of drivers and previous specs are never shown.  A field that a later
engine or swarmd adds stays hidden until it is listed.

There are two kinds of reader.  A person (role `read`) sees why a task failed, and only Docker's own
labels.  A reverse proxy (role `discover`) is configured by labels, so it sees all labels except
swarmd's, which hold commands and URLs.  A proxy does not see why a task failed, because such a text
can quote a command or a path.
"""

import contextlib
import functools
from collections.abc import AsyncGenerator, Mapping
from http import HTTPStatus
from typing import Any, TypedDict

import msgspec

from swarmd.api.listing import encoded_array
from swarmd.api.message import Response
from swarmd.errors import EngineError
from swarmd.lib.decoding import UNREADABLE
from swarmd.wire.events import TASK

#: nginx-proxy takes its routes from these variables, as other proxies do from labels.
_ROUTING_VARIABLES = frozenset(
    """ACME_HTTP_CHALLENGE_LOCATION CERT_NAME ENABLE_HTTP_ON_MISSING_CERT EXTERNAL_HTTP_PORT
    EXTERNAL_HTTPS_PORT HSTS HTTPS_METHOD NETWORK_ACCESS SERVER_TOKENS SSL_POLICY VIRTUAL_DEST
    VIRTUAL_HOST VIRTUAL_HOST_MULTIPORTS VIRTUAL_PATH VIRTUAL_PORT VIRTUAL_PROTO VIRTUAL_ROOT
    """.split()  # noqa: SIM905
)
#: The attributes of an event that are not labels of a container.
_EVENT_ATTRIBUTES = frozenset({"name", "image", "exitCode", "signal", "container", "type"})
_EVENT_TYPES = frozenset({"container", "network", "node", "service"})


class _Labels(dict[str, str]):
    """The labels that the caller may see."""


class _Attributes(dict[str, str]):
    """An event's attributes: `_EVENT_ATTRIBUTES`, and `_Labels`."""


class _Variables(list[str]):
    """The variables that the caller may see: at most `_ROUTING_VARIABLES`."""


def _define_subset(whole: str, **parts: Any) -> Any:
    """Define the type of a JSON object that keeps only some fields.

    The fields named in `whole` are kept unchanged, and those in `parts` are filtered by their
    types.
    """
    filtered = {name: shape | None for name, shape in parts.items()}
    fields = dict.fromkeys(whole.split(), msgspec.Raw) | filtered
    return TypedDict("Only", fields, total=False)  # type: ignore[operator]


def _list(item: Any) -> Any:
    return list[item]


def _map(value: Any) -> Any:
    return dict[str, value]


_META = "ID Version CreatedAt UpdatedAt"
_TASK_SPEC = _define_subset(
    "Resources RestartPolicy Placement ForceUpdate Runtime",
    ContainerSpec=_define_subset("Image Hostname TTY", Labels=_Labels),
    Networks=_list(_define_subset("Target Aliases")),
)
_SERVICE_SPEC = _define_subset(
    "Name Mode UpdateConfig RollbackConfig EndpointSpec",
    Labels=_Labels,
    TaskTemplate=_TASK_SPEC,
    Networks=_list(_define_subset("Target Aliases")),
)
_ATTACHED_NETWORK = _define_subset(
    _META,
    Spec=_define_subset("Name Internal Attachable Ingress Scope", Labels=_Labels),
    DriverState=_define_subset("Name"),
    IPAMOptions=_define_subset("Configs"),
)
_NETWORK = _define_subset(
    "Name Id Created Scope Driver EnableIPv4 EnableIPv6 Internal Attachable Ingress ConfigFrom "
    "ConfigOnly Containers Peers Status",
    IPAM=_define_subset("Driver Config"),
    Labels=_Labels,
)
_ADDRESSES = (
    "EndpointID Gateway IPAddress IPPrefixLen IPv6Gateway GlobalIPv6Address GlobalIPv6PrefixLen "
    "MacAddress"
)
_NETWORK_SETTINGS = _define_subset(
    f"Ports {_ADDRESSES}", Networks=_map(_define_subset(f"NetworkID Aliases DNSNames {_ADDRESSES}"))
)
_CONTAINER_SUMMARY = _define_subset(
    "Id Names Image ImageID Created Ports State Status",
    Labels=_Labels,
    Health=_define_subset("Status FailingStreak"),
    HostConfig=_define_subset("NetworkMode"),
    NetworkSettings=_NETWORK_SETTINGS,
)
_CONTAINER = _define_subset(
    "Id Created Name Image RestartCount Platform",
    State=_define_subset(
        "Status Running Paused Restarting OOMKilled Dead ExitCode StartedAt FinishedAt",
        Health=_define_subset("Status FailingStreak"),
    ),
    Config=_define_subset(
        "Hostname Domainname Image ExposedPorts Tty", Labels=_Labels, Env=_Variables
    ),
    HostConfig=_define_subset("NetworkMode"),
    NetworkSettings=_NETWORK_SETTINGS,
)
_VERSION = _define_subset(
    "Platform Components Version ApiVersion MinAPIVersion GitCommit GoVersion Os Arch "
    "KernelVersion Experimental BuildTime"
)
_CLUSTER = _define_subset(
    f"{_META} TLSInfo RootRotationInProgress DataPathPort DefaultAddrPool SubnetSize",
    Spec=_define_subset(
        "Name Orchestration Raft Dispatcher EncryptionConfig",
        CAConfig=_define_subset("NodeCertExpiry ForceRotate"),
    ),
)
_INFO = (
    "ID Name Containers ContainersRunning ContainersPaused ContainersStopped Images Driver "
    "LoggingDriver CgroupDriver CgroupVersion KernelVersion OperatingSystem OSVersion OSType "
    "Architecture NCPU MemTotal ServerVersion SystemTime ExperimentalBuild LiveRestoreEnabled"
)
_SWARM = "NodeID NodeAddr LocalNodeState ControlAvailable Error RemoteManagers Nodes Managers"
_EVENT = _define_subset(
    "status id from scope time timeNano",
    Type=str,
    Action=str,
    Actor=_define_subset("ID", Attributes=_Attributes),
)


def _shapes(*, with_reasons: bool) -> dict[str, Any]:
    """Return the type of each route's response, or of one item if the response is a list."""

    def reasons(names: str) -> str:
        return names if with_reasons else ""

    service = _define_subset(
        f"{_META} Endpoint JobStatus",
        Spec=_SERVICE_SPEC,
        UpdateStatus=_define_subset(f"State StartedAt CompletedAt {reasons('Message')}"),
        ServiceStatus=_define_subset("RunningTasks DesiredTasks CompletedTasks JobState"),
    )
    task = _define_subset(
        f"{_META} ServiceID Slot NodeID DesiredState JobIteration",
        Labels=_Labels,
        Spec=_TASK_SPEC,
        Status=_define_subset(
            f"Timestamp State Message ContainerStatus PortStatus {reasons('Err')}"
        ),
        NetworksAttachments=_list(_define_subset("Addresses", Network=_ATTACHED_NETWORK)),
    )
    node = _define_subset(
        f"{_META} Status ManagerStatus",
        Spec=_define_subset("Name Role Availability", Labels=_Labels),
        Description=_define_subset(
            "Hostname Platform Resources TLSInfo",
            Engine=_define_subset("EngineVersion Plugins", Labels=_Labels),
        ),
    )
    return {
        "version": _VERSION,
        "info": _define_subset(_INFO, Swarm=_define_subset(_SWARM, Cluster=_CLUSTER)),
        "events": _EVENT,
        "container_list": _CONTAINER_SUMMARY,
        "container_inspect": _CONTAINER,
        **dict.fromkeys(("service_list", "service_inspect"), service),
        **dict.fromkeys(("task_list", "task_inspect"), task),
        **dict.fromkeys(("node_list", "node_inspect"), node),
        **dict.fromkeys(("network_list", "network_inspect"), _NETWORK),
    }


def _filter_entries(kind: type, entries: Any, *, with_labels: bool) -> Any:
    """Return the labels, attributes or variables that the caller may see."""
    if kind is _Variables:
        return kind(
            entry
            for entry in entries
            if with_labels and entry.partition("=")[0] in _ROUTING_VARIABLES
        )
    if with_labels:
        return kind(
            (name, text) for name, text in entries.items() if not name.startswith("swarmd.")
        )
    allowed_names = _EVENT_ATTRIBUTES if kind is _Attributes else ()
    return kind(
        (name, text)
        for name, text in entries.items()
        if name.startswith("com.docker.") or name in allowed_names
    )


@functools.cache
def _decoders(*, with_labels: bool) -> Mapping[str, msgspec.json.Decoder[Any]]:
    hook = functools.partial(_filter_entries, with_labels=with_labels)
    return {
        route: msgspec.json.Decoder(shape, dec_hook=hook)
        for route, shape in _shapes(with_reasons=not with_labels).items()
    }


_ITEMS = msgspec.json.Decoder(list[msgspec.Raw])


async def redacted(route: str, response: Response, *, with_labels: bool) -> Response:
    """The answer of the handler `route`, for a proxy (`with_labels`) or else for a person.

    Errors and the answers of other routes stay as they are.  Raises EngineError for an answer that
    cannot be read.
    """
    decoder = _decoders(with_labels=with_labels).get(route)
    if decoder is None or response.status != HTTPStatus.OK:
        return response
    body = response.body
    if not isinstance(body, bytes):
        body = _redact_event_stream(decoder, body)
    elif route == "events":
        body = _redact_events(decoder, body)
    elif route.endswith("_list"):
        items = (msgspec.json.encode(_read(decoder, item)) for item in _read(_ITEMS, body))
        body = await encoded_array(items) + b"\n"
    else:
        body = msgspec.json.encode(_read(decoder, body)) + b"\n"
    return msgspec.structs.replace(response, body=body)


def _read[T](decoder: msgspec.json.Decoder[T], data: bytes | msgspec.Raw) -> T:
    try:
        return decoder.decode(data)
    except UNREADABLE as error:
        raise EngineError(502, "the engine's answer cannot be read") from error


def _redact_events(decoder: msgspec.json.Decoder[Any], lines: bytes) -> bytes:
    """Redact the events in complete lines of JSON.

    Events of `exec` are dropped entirely, because a filter by prefix could spell out their
    commands.
    """
    shown = []
    for line in filter(bytes.strip, lines.split(b"\n")):
        event = _read(decoder, line)
        kind = event.get("Type")
        action = event.get("Action") or ""
        if kind == TASK:  # only swarmd emits events of tasks, and they have no labels
            shown.append(line + b"\n")
        elif kind in _EVENT_TYPES and not action.startswith("exec"):
            shown.append(msgspec.json.encode(event) + b"\n")
    return b"".join(shown)


async def _redact_event_stream(
    decoder: msgspec.json.Decoder[Any], chunks: AsyncGenerator[bytes]
) -> AsyncGenerator[bytes]:
    rest = b""
    async with contextlib.aclosing(chunks):
        async for chunk in chunks:
            complete_lines, _, rest = (rest + chunk).rpartition(b"\n")
            if shown := _redact_events(decoder, complete_lines):
                yield shown
