"""The helpers of `test_udp_flows` that other tests use too."""

import msgspec

from swarmd.model.networking.dataplane import DataPlane, PlanePort
from tests.planes import plane

UDP = PlanePort(protocol="udp", published_port=8053, target_port=53)


def with_udp() -> DataPlane:
    (service,) = plane().services
    published = msgspec.structs.replace(service, ports=(*service.ports, UDP))
    return msgspec.structs.replace(plane(), services=(published,))
