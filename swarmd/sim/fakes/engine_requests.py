"""The fields that the simulated engine reads of a request to create a container."""

import msgspec


class _Address(msgspec.Struct, frozen=True):
    """The address that a container asks for in a network."""

    ipv4: str = msgspec.field(name="IPv4Address", default="")


class _Endpoint(msgspec.Struct, frozen=True):
    """A container's attachment to a network."""

    ipam: _Address | None = msgspec.field(name="IPAMConfig", default=None)


class _Endpoints(msgspec.Struct, rename="pascal", frozen=True):
    """The networks that a container is created in."""

    endpoints_config: dict[str, _Endpoint] | None = None


class _Binding(msgspec.Struct, rename="pascal", frozen=True):
    """A port of the host."""

    host_port: str = ""


class _VolumeOptions(msgspec.Struct, rename="pascal", frozen=True):
    """The options that a volume gets if its mount creates it."""

    labels: dict[str, str] | None = None


class _Mount(msgspec.Struct, rename="pascal", frozen=True):
    """A mount of a volume or a host path."""

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    volume_options: _VolumeOptions = _VolumeOptions()


class _HostConfig(msgspec.Struct, rename="pascal", frozen=True):
    """The mounts, and the port bindings by keys such as `90/tcp`."""

    mounts: tuple[_Mount, ...] = ()
    port_bindings: dict[str, tuple[_Binding, ...]] | None = None


class CreateRequest(msgspec.Struct, rename="pascal"):
    """The body of a request to create a container."""

    image: str = ""
    labels: dict[str, str] = {}
    networking_config: _Endpoints = _Endpoints()
    host_config: _HostConfig = _HostConfig()
