"""How grants are parsed, and what they cover."""

import pytest

from swarmd.api.access.grants import covers, parse_grant
from swarmd.errors import BadRequestError
from tests.unit.api.access.parts import Client, spec


@pytest.mark.parametrize(
    ("grant", "needed", "is_covered"),
    [
        ("bind=/srv/shop/", "bind=/srv/shop:ro", True),
        ("bind=/srv/shop:ro", "bind=/srv/shop", False),
        ("bind=/srv/shop", "bind=/srv/shop/link", False),
        ("port=8000-8099", "port=8099", True),
        ("port=80", "port=8080", False),
        ("host=*.Shop.test", "host=a.b.shop.test", True),
        ("host=*.shop.test", "host=shop.test", False),
        ("host=*.shop.test", "host=myshop.test", False),
        ("host=shop.test", "host=*.shop.test", False),
        ("capability=net_admin", "capability=CAP_NET_ADMIN", True),
        ("capability=*", "capability=ALL", True),
        ("secret=shared_*", "secret=shared_key", True),
        ("secret=*", "config=x", False),
        ("privileged", "", False),
    ],
)
def test_what_a_grant_covers(grant: str, needed: str, *, is_covered: bool) -> None:
    assert covers([parse_grant(grant)], needed) is is_covered


@pytest.mark.parametrize(
    "text", ["", "root", "port=0", "host=a/b", "port=9-1", "bind=srv", "bind=/srv/*", "gpus=1"]
)
def test_a_grant_that_means_nothing_is_refused(text: str) -> None:
    with pytest.raises(BadRequestError, match="write"):
        parse_grant(text)


@pytest.mark.parametrize("label", ["swarmd.pid", "swarmd.ipc"])
async def test_the_exact_label_grant_allows_a_namespace_of_the_host_and_no_more(
    root: Client, label: str
) -> None:
    create = "POST /services/create"
    body = spec(container={"Labels": {label: "host"}})
    for pattern in ("label=*", f"label={label}*"):
        assert "grant privileged" in await root.of(grants=pattern).refused(create, body)
    ci = root.of(grants=f"label={label}")
    await ci.ok(create, body)
    await ci.ok(create, spec("shop_plain"))
    more = spec("shop_more", container={"Labels": {label: "host", "swarmd.privileged": "yes"}})
    assert "grant privileged" in await ci.refused(create, more)
