"""The plan of `swarmd up` names each difference from Compose once, and only where it applies."""

import pytest

from tests.unit.stacks.helpers.up_tasks import up
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

UNAFFECTED = {
    "read_only": True,
    "restart": "on-failure",
    "hostname": "own",
    "healthcheck": {"disable": True},
}
SERVICES = {
    "anonymous": UNAFFECTED | {"volumes": ["/cache"]},
    "checked": UNAFFECTED | {"healthcheck": {"test": "true"}},
    "default": {},
    "local": UNAFFECTED
    | {"ports": [{"target": 80, "published": 8079, "mode": "host"}], "volumes": ["rows:/rows"]},
    "proxy": UNAFFECTED | {"volumes": ["/run/docker.sock:/docker.sock"]},
    "published": UNAFFECTED | {"ports": ["8080:80"]},
    "reader": UNAFFECTED | {"volumes": ["./motd:/motd:ro"]},
    "routed": UNAFFECTED | {"deploy": {"labels": {"swarmd.route": "shop.test:80"}}},
    "unchecked": UNAFFECTED,
    "writer": UNAFFECTED | {"volumes": ["./data:/data"]},
}
PLAN = """
  unlike under Compose:
    volumes without a name outlast `down`: anonymous
    edits of mounted files arrive only with `up`: reader, writer
    writes to mounted folders stay in their volumes, and do not reach the project's folder: writer
    a failed task restarts even without `restart`: default
    an unhealthy task gets no connections, and is replaced: checked
    an unhealthy task is replaced, if its image has a HEALTHCHECK: default
    published ports answer on every node: published
    the host name never changes: default
    the host name has several addresses: published, routed
    the engine's socket shows no labels of Compose: proxy
"""


def test_a_difference_is_named_when_it_first_applies(shop: Shop) -> None:
    (shop.folder / "motd").write_text("hello")
    assert PLAN in up(shop, "--dry-run --verbose", **SERVICES).out
    ran = up(shop, "--verbose", **SERVICES)
    assert (ran.code, PLAN in ran.out, ran.out.count("unlike")) == (0, True, 1)
    assert "mounted folders" not in ran.err
    assert "unlike" not in up(shop, "--verbose", **SERVICES).out
    ran = up(shop, "--dry-run --verbose", **SERVICES | {"default": {"ports": ["8081:80"]}})
    assert "Compose:\n    published ports answer on every node: default\n" in ran.out
