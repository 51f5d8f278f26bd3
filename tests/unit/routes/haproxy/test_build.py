"""Each build of HAProxy gets a configuration that it can load."""

import pytest

from swarmd.errors import ProgramError
from swarmd.ports.proxy import ProxyRoute, ProxyTable
from swarmd.routes.haproxy import config
from swarmd.routes.haproxy.build import WARNINGS, Lua, choose_flags, parse_build


@pytest.mark.parametrize(
    ("version", "feature", "lua"),
    [
        ("2.4.24-0ubuntu0.22.04.1", "+LUA", Lua.ACTIONS),
        ("2.6.12-1+deb12u4", "+LUA", Lua.FILTERS),
        ("3.0.11", "+LUA", Lua.FILTERS),
        ("3.0.11", "-LUA", Lua.NONE),
    ],
)
def test_the_configuration_uses_only_what_the_build_has(
    version: str, feature: str, lua: Lua
) -> None:
    assert parse_build(f"HAProxy version {version}\nFeature list : +DL {feature} +NS") is lua
    route = ProxyRoute(service_id="id", host="a.test", port=80, users=(("ann", "$5$salt$x"),))
    files = config.files(ProxyTable(routes=(route,)), {}, [80], "/run", has_ipv6=False, lua=lua)
    assert ("lua" in files[config.CONFIG]) == (lua is not Lua.NONE)
    assert ("filter" in files[config.CONFIG]) == (lua is Lua.FILTERS) == (lua not in WARNINGS)
    assert ("register_filter" in files["swarmd.lua"]) == (lua is Lua.FILTERS)


@pytest.mark.parametrize(
    ("version", "flags"), [("2.4.24", []), ("2.6.12-1", ["-dMglobal"]), ("2.8.5", [])]
)
def test_only_a_build_whose_own_cache_cannot_grow_gets_the_shared_one(version, flags):
    assert choose_flags(f"HAProxy version {version}\nBuilt with a library version 2.6") == flags


def test_a_version_before_2_4_is_refused() -> None:
    with pytest.raises(ProgramError, match=r"has version 2\.2: install 2\.4"):
        parse_build("HA-Proxy version 2.2.9\nFeature list : +LUA")
