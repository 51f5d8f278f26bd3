"""The plan of `swarmd up` names each difference from Compose once, and only where it applies."""

from itertools import islice, takewhile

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
#: The words that tell each difference from the others, and the services to which it applies.
DIFFERENCES = [
    ("outlast `down`", "anonymous"),
    ("edits of mounted files", "reader, writer"),
    ("writes to mounted folders", "writer"),
    ("without `restart`", "default"),
    ("no connections", "checked"),
    ("HEALTHCHECK", "default"),
    ("on every node", "published"),
    ("never changes", "default"),
    ("several addresses", "published, routed"),
    ("labels of Compose", "proxy"),
]


def check_differences(out: str, expected: list[tuple[str, str]]) -> None:
    _, below = out.split("unlike under Compose:\n")
    lines = takewhile(lambda line: line.startswith("    "), below.splitlines())
    for line, (words, services) in zip(islice(lines, len(expected)), expected, strict=True):
        assert words in line
        assert line.endswith(f": {services}")


def test_a_difference_is_named_when_it_first_applies(shop: Shop) -> None:
    (shop.folder / "motd").write_text("hello")
    check_differences(up(shop, "--dry-run --verbose", **SERVICES).out, DIFFERENCES)
    ran = up(shop, "--verbose", **SERVICES)
    assert (ran.code, ran.out.count("unlike")) == (0, 1)
    check_differences(ran.out, DIFFERENCES)
    assert "mounted folders" not in ran.err
    assert "unlike" not in up(shop, "--verbose", **SERVICES).out
    ran = up(shop, "--dry-run --verbose", **SERVICES | {"default": {"ports": ["8081:80"]}})
    check_differences(ran.out, [("on every node", "default")])
