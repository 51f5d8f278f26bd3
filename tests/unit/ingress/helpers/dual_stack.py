"""The helpers of `test_dual_stack` that other tests use too."""

from msgspec.structs import replace

from swarmd.model.network import with_ipv6
from swarmd.model.networking.dataplane import DataPlane
from tests.planes import plane


def dual_stack(*, has_ipv6_vip: bool = True, **settings: object) -> DataPlane:
    whole = plane(3)
    ingress, stack = whole.networks
    stack = replace(stack, subnets=(*stack.subnets, "fd00::/64"))
    (web,) = whole.services
    backends = tuple(
        replace(one, addresses=with_ipv6(one.addresses, stack.subnets, ()))
        for one in web.networks[1].backends
    )
    part = replace(web.networks[1], backends=backends, has_ipv6_vip=has_ipv6_vip, **settings)
    return replace(whole, networks=(ingress, stack), services=(replace(web, networks=(part,)),))
