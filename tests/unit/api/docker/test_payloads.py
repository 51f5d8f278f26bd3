"""`/secrets` and `/configs`."""

import base64
import logging
from collections.abc import Mapping
from typing import Any

import msgspec
import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.engine.version import ApiVersion
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import unseal
from swarmd.wire.payload import decode_spec
from tests.unit.api.fake_cluster import Api, request, service

PASSWORD = "correct horse"
KINDS = pytest.mark.parametrize("kind", ["secret", "config"])
SEQUENCE = (500, "rpc error: code = Unknown desc = update out of sequence")


def encoded(data: str | bytes) -> str:
    raw = data.encode() if isinstance(data, str) else data
    return base64.b64encode(raw).decode()


def body(name: str = "pw", data: str | bytes = PASSWORD, **parts: object) -> dict[str, object]:
    return {"Name": name, "Labels": {"a": "b"}, "Data": encoded(data), **parts}


async def create(api: Api, kind: str, *args: Any, **parts: Any) -> str:
    answer = await api.ask(f"{kind}_create", body=body(*args, **parts))
    assert answer.status == 201, answer
    return msgspec.json.decode(answer.body)["ID"]


async def update(api: Api, kind: str, reference: str, wanted: Mapping[str, object]) -> None:
    """As a client that has seen what there is."""
    query = {"version": str(api.cluster.tables.index)}
    answer = await api.ask(f"{kind}_update", id=reference, query=query, body=wanted)
    assert answer.status == 200, answer


def using(*names: tuple[str, str, str], kind: str = "secret", **parts: object) -> dict[str, object]:
    """A service with references: (id, name, target) each."""
    wanted = service(**parts)
    noun = kind.capitalize()
    wanted["TaskTemplate"]["ContainerSpec"][f"{noun}s"] = [
        {f"{noun}ID": i, f"{noun}Name": name, "File": {"Name": target, "UID": "0", "GID": "0"}}
        for i, name, target in names
    ]
    return wanted


# ---- create, inspect, list, remove


@KINDS
async def test_it_is_created_shown_and_removed(api: Api, kind: str) -> None:
    identity = await create(api, kind, Templating={"Name": "golang"})
    (listed,) = await api.get(f"{kind}_list")
    for reference in (identity, "pw", identity[:5]):
        assert await api.get(f"{kind}_inspect", reference) == listed
    spec = {"Name": "pw", "Labels": {"a": "b"}, "Templating": {"Name": "golang"}}
    shown = {"Data": encoded(PASSWORD)} if kind == "config" else {}
    assert listed["ID"] == identity
    assert listed["Spec"] == {**spec, **shown}
    assert (await api.ask(f"{kind}_remove", id="pw")).status == 204
    assert await api.get(f"{kind}_list") == []
    assert await api.refused(f"{kind}_remove", id="pw") == (404, f"{kind} pw not found")


async def test_a_secret_s_data_is_sealed_and_in_no_answer_log_or_repr(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.DEBUG):
        identity = await create(api, "secret")
        answers = [
            await api.ask("secret_inspect", id="pw"),
            await api.ask("secret_list"),
            await api.ask("secret_create", body=body()),
            await api.ask("secret_create", body=body("bad name")),
            await api.ask("secret_create", body=msgspec.json.encode(body()) + b"}"),
            await api.ask("secret_create", body={**body("x"), "Data": encoded(PASSWORD) + "!"}),
        ]
    secret = api.cluster.tables.secret(identity)
    assert unseal(X509Crypto(), secret) == PASSWORD.encode()
    asked = request(body=body())
    told = f"{answers} {secret!r} {caplog.text} {asked} {decode_spec(asked.body)}"
    for shape in (PASSWORD, encoded(PASSWORD)):
        assert shape not in told
        assert shape.encode() not in secret.sealed


@KINDS
async def test_a_create_that_is_sent_again_is_the_same_create(api: Api, kind: str) -> None:
    first, second = [
        await api.ask(f"{kind}_create", body=body(), headers={"x-swarmd-request-id": "r1"})
        for _ in range(2)
    ]
    assert first == second
    assert len(await api.get(f"{kind}_list")) == 1


@KINDS
async def test_lists_are_filtered(api: Api, kind: str) -> None:
    one = await create(api, kind, "one")
    await create(api, kind, "other", Labels={"a": "c"})
    for filters, names in (
        ({}, ["one", "other"]),
        ({"name": ["o"]}, ["one", "other"]),
        ({"name": ["ot"]}, ["other"]),
        ({"names": ["one", "o"]}, ["one"]),
        ({"id": [one[:9]]}, ["one"]),
        ({"id": [one], "name": ["ot"]}, ["one", "other"]),
        ({"label": ["a"]}, ["one", "other"]),
        ({"label": ["a=c"], "name": ["o"]}, ["other"]),
    ):
        found = await api.get(f"{kind}_list", filters=filters)
        assert [one["Spec"]["Name"] for one in found] == names, filters
    refused = await api.refused(f"{kind}_list", query={"filters": {"foo": ["x"]}})
    assert refused == (400, "invalid filter 'foo'")


@KINDS
async def test_a_name_is_taken_whatever_its_case(api: Api, kind: str) -> None:
    await create(api, kind, "pw")
    assert await api.refused(f"{kind}_create", body=body("PW")) == (
        409,
        f"rpc error: code = AlreadyExists desc = {kind} PW already exists",
    )


@pytest.mark.parametrize(("kind", "limit"), [("secret", 512_000), ("config", 1_024_000)])
async def test_data_has_at_least_one_byte_and_less_than_the_limit(
    api: Api, kind: str, limit: int
) -> None:
    for wrong in (b"", b"x" * limit):
        status, message = await api.refused(f"{kind}_create", body=body(data=wrong))
        assert status == 400
        assert message.endswith(f"{kind} data must be larger than 0 and less than {limit} bytes")
    await create(api, kind, data=b"x" * (limit - 1))
    index = api.cluster.tables.index
    query = {"version": str(index)}
    wanted = body(data=b"y" * limit)
    status, _ = await api.refused(f"{kind}_update", id="pw", query=query, body=wanted)
    assert status == 400
    assert api.cluster.tables.index == index


BAD_NAME = (
    "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must "
    "be [a-zA-Z0-9]"
)


@pytest.mark.parametrize(
    ("parts", "status", "said"),
    [
        ({"Name": ""}, 400, "name must be provided"),
        ({"Name": "a b"}, 400, BAD_NAME),
        ({"Name": "-a"}, 400, BAD_NAME),
        ({"Name": "a."}, 400, BAD_NAME),
        ({"Name": "a\n"}, 400, BAD_NAME),
        ({"Name": "a" * 65}, 400, BAD_NAME),
        ({"Driver": {}}, 400, "secret driver must have a name"),
        ({"Driver": {"Name": "vault"}}, 501, "without a driver"),
        ({"Templating": {"Name": "jinja"}}, 400, "unrecognized template type"),
        ({"Data": "x"}, 400, "invalid JSON: illegal base64 data at input byte 0"),
        ({"Data": "secret"}, 400, "invalid JSON: illegal base64 data at input byte 4"),
        ({"Data": "plain text"}, 400, "invalid JSON: illegal base64 data at input byte 5"),
        ({"Data": "aGk_"}, 400, "invalid JSON: illegal base64 data at input byte 3"),
        ({"Data": "ü"}, 400, "invalid JSON: illegal base64 data at input byte 0"),
    ],
)
async def test_what_is_no_secret_is_refused(
    api: Api, parts: Mapping[str, object], status: int, said: str
) -> None:
    index = api.cluster.tables.index
    refused = await api.refused("secret_create", body={**body(), **parts})
    assert refused[0] == status
    assert refused[1].endswith(said)
    assert api.cluster.tables.index == index


async def test_base64_may_have_line_ends_as_tools_write_them(api: Api) -> None:
    wanted = {**body("a" * 64), "Data": "aGVs\r\nbG8=\n"}
    answer = await api.ask("config_create", body=wanted)
    assert answer.status == 201
    (listed,) = await api.get("config_list")
    assert listed["Spec"]["Data"] == encoded("hello")


async def test_an_old_client_has_no_templating(api: Api) -> None:
    wanted = body(Templating={"Name": "golang"})
    assert await api.refused("secret_create", body=wanted, version=ApiVersion(1, 30)) == (
        400,
        "secret templating is not supported on the specified API version: 1.30",
    )


# ---- updates


@KINDS
async def test_labels_change_in_place(api: Api, kind: str) -> None:
    identity = await create(api, kind, Templating={"Name": "golang"})
    before = await api.get(f"{kind}_inspect", "pw")
    for wanted in (
        {"Name": "pw", "Labels": {"c": "d"}},
        body(Labels={"c": "d"}, Templating={"Name": "golang"}),
    ):
        await update(api, kind, "pw", wanted)
        (after,) = await api.get(f"{kind}_list")
        assert after["ID"] == identity
        assert after["Spec"] == {**before["Spec"], "Labels": {"c": "d"}}
        assert after["Version"]["Index"] > before["Version"]["Index"]


@KINDS
async def test_new_data_makes_a_new_revision_that_the_name_leads_to(api: Api, kind: str) -> None:
    old = await create(api, kind)
    await api.create(using((old, "pw", "pw"), kind=kind))
    await update(api, kind, "pw", body(data="new", Labels={"c": "d"}))
    (new,) = await api.get(f"{kind}_list")
    assert new["ID"] != old
    assert new["Spec"]["Labels"] == {"c": "d"}
    assert await api.get(f"{kind}_inspect", "pw") == new
    assert (await api.get(f"{kind}_inspect", old))["Spec"]["Labels"] == {"a": "b"}


@KINDS
async def test_an_older_revision_that_no_service_names_goes_at_once(api: Api, kind: str) -> None:
    old = await create(api, kind)
    await update(api, kind, old, body(data="new"))
    assert (await api.refused(f"{kind}_inspect", id=old))[0] == 404


async def test_another_templating_makes_a_new_revision_with_the_same_data(api: Api) -> None:
    old = await create(api, "secret")
    await update(api, "secret", old, {"Name": "pw", "Templating": {"Name": "golang"}})
    (new,) = api.cluster.tables.secrets().values()
    assert (new.revision, new.spec.templating.name) == (2, "golang")
    assert unseal(X509Crypto(), new) == PASSWORD.encode()


@KINDS
async def test_who_has_not_seen_the_newest_revision_changes_nothing(api: Api, kind: str) -> None:
    old = await create(api, kind)
    seen = api.cluster.tables.index
    await api.create(using((old, "pw", "pw"), kind=kind))
    await update(api, kind, "pw", body(data="new"))
    now = api.cluster.tables.index
    for reference, version in ((old, now), ("pw", seen)):
        refused = await api.refused(
            f"{kind}_update", id=reference, query={"version": str(version)}, body=body(data="newer")
        )
        assert refused == SEQUENCE


@KINDS
async def test_a_name_does_not_change(api: Api, kind: str) -> None:
    await create(api, kind)
    query = {"version": "99"}
    assert await api.refused(f"{kind}_update", id="pw", query=query, body=body("other")) == (
        400,
        "rpc error: code = InvalidArgument desc = only updates to Labels are allowed",
    )
    refused = await api.refused(f"{kind}_update", id="pw", query={"version": "x"}, body=body())
    assert refused == (400, f"invalid {kind} version")


@KINDS
@pytest.mark.parametrize(
    ("maker", "words"),
    [("shop", "belongs to stack shop"), ("", "was not made by a stack")],
)
async def test_a_stack_changes_no_data_but_its_own(
    api: Api, kind: str, maker: str, words: str
) -> None:
    """Stack `shop` with `eu_key` and stack `shop_eu` with `key` mean the same name."""

    def of(stack: str, data: str = PASSWORD) -> dict[str, object]:
        return body("shop_eu_key", data, Labels={NAMESPACE_LABEL: stack} if stack else {})

    assert (await api.ask(f"{kind}_create", body=of(maker))).status == 201
    query = {"version": str(api.cluster.tables.index)}
    status, said = await api.refused(
        f"{kind}_update", id="shop_eu_key", query=query, body=of("shop_eu", "new")
    )
    assert status == 400
    assert f"{kind} 'shop_eu_key' {words}, so stack shop_eu cannot change its data" in said
    await update(api, kind, "shop_eu_key", of(maker, "new"))
    # As in Docker, several stacks may declare one file under one name.
    await update(api, kind, "shop_eu_key", of("shop_eu", "new"))


# ---- services that use them


@KINDS
async def test_what_services_use_is_not_removed(api: Api, kind: str) -> None:
    old = await create(api, kind)
    await api.create(using((old, "pw", "pw"), kind=kind, name="web"))
    await update(api, kind, "pw", body(data="new"))
    said = f"rpc error: code = InvalidArgument desc = {kind} 'pw' is in use by the following "
    assert await api.refused(f"{kind}_remove", id="pw") == (400, f"{said}service: web")
    new = (await api.get(f"{kind}_inspect", "pw"))["ID"]
    await api.create(using((new, "pw", "pw"), kind=kind, name="db"))
    assert await api.refused(f"{kind}_remove", id="pw") == (400, f"{said}services: db, web")
    for name in ("db", "web"):
        await api.ask("service_remove", id=name)
    assert (await api.ask(f"{kind}_remove", id="pw")).status == 204
    assert (await api.refused(f"{kind}_inspect", id=old))[0] == 404


@KINDS
async def test_a_service_names_what_is_there_each_under_a_target_of_its_own(
    api: Api, kind: str
) -> None:
    one = await create(api, kind, "one")
    two = await create(api, kind, "two")
    for references, said in (
        ([("x", "a", "a")], f"{kind} not found: a"),
        ([("x", "a", "a"), ("y", "b", "b"), (one, "one", "c")], f"{kind}s not found: a, b"),
        ([(one, "two", "a")], f"{kind} not found: two"),
        ([("", "one", "a")], f"malformed {kind} reference"),
        ([(one, "", "a")], f"malformed {kind} reference"),
        ([(one, "one", "")], f"malformed file {kind} reference, invalid target file name provided"),
        (
            [(one, "one", "f"), (two, "two", "f")],
            f"{kind} references 'one' and 'two' have a conflicting target: 'f'",
        ),
    ):
        refused = await api.refused("service_create", body=using(*references, kind=kind))
        assert refused == (400, f"rpc error: code = InvalidArgument desc = {said}")
    await api.create(using((one, "one", "a"), (two, "two", "b"), kind=kind))
    wanted = using(("x", "a", "a"), kind=kind)
    query = {"version": str(api.cluster.tables.index)}
    refused = await api.refused("service_update", id="web", query=query, body=wanted)
    assert refused[1].endswith(f"{kind} not found: a")


@KINDS
async def test_a_file_that_no_container_could_have_is_refused_at_once(api: Api, kind: str) -> None:
    wanted = using((await create(api, kind), "pw", "pw"), kind=kind)
    (reference,) = wanted["TaskTemplate"]["ContainerSpec"][f"{kind.capitalize()}s"]
    reference["File"]["UID"] = "root"
    status, message = await api.refused("service_create", body=wanted)
    assert status == 400
    assert message.endswith(f"{kind} pw: UID 'root' and GID '0' have to be numbers")


async def test_a_reference_needs_a_file_and_no_runtime(api: Api) -> None:
    identity = await create(api, "config")
    wanted = using((identity, "pw", "pw"), kind="config")
    (reference,) = wanted["TaskTemplate"]["ContainerSpec"]["Configs"]
    del reference["File"]
    assert await api.refused("service_create", body=wanted) == (
        400,
        "invalid Config: either File or Runtime should be set",
    )
    reference["Runtime"] = {}
    status, message = await api.refused("service_create", body=wanted)
    assert status == 501
    assert "give the config a file target" in message
