"""Callers and quotas for a pattern of stacks."""

import pytest

from swarmd.api.access import admission
from swarmd.model.names import match_stack
from tests.unit.api.access.parts import Client, spec

CREATE = "POST /services/create"
TOKEN = {"Name": "ci", "Digest": "a" * 64, "Lifetime": 10**12, "Role": "deploy"}
HASH = f"scrypt${32 * '0'}${64 * '0'}"
TTL = {"TTL": 10**12}


def mounting(name: str, volume: str) -> dict:
    return spec(name, container={"Mounts": [{"Type": "volume", "Source": volume, "Target": "/d"}]})


def test_a_pattern_covers_plain_names_with_its_beginning() -> None:
    names = ["pr-1", "pr-fix-login", "pr-1_x", "pr-1.x", "PR-1", "pr", "prod", "xpr-1", ""]
    assert [name for name in names if match_stack(["pr-*"], name)] == names[:2]


@pytest.mark.parametrize("pattern", ["*", "*-pr", "pr-*-x", "pr-**", "shop_*"])
async def test_other_patterns_are_refused(root: Client, pattern: str) -> None:
    for answer in (
        await root.ask("POST /swarmd/tokens/create", {**TOKEN, "Stacks": [pattern]}),
        await root.ask(f"POST /swarmd/stacks/{pattern}/quota", {"Tasks": 1}),
    ):
        assert (answer.status, "such as pr-*" in answer.text) == (400, True)


@pytest.mark.parametrize(
    ("line", "body"),
    [
        ("POST /swarmd/tokens/create", {**TOKEN, "Stacks": ["pr-*"]}),
        (
            "POST /swarmd/users/create",
            {"Name": "ada", "PasswordHash": HASH, "Role": "deploy", "Stacks": ["pr-*"]},
        ),
        ("POST /swarmd/stacks/pr-*/quota", {"Tasks": 1}),
        ("POST /swarmd/stacks/pr-1/expiry", TTL),
    ],
)
async def test_patterns_and_ttls_are_accepted(root: Client, line: str, body: dict) -> None:
    await root.ok(line, body)


async def test_a_caller_has_the_matching_stacks_and_no_others(root: Client) -> None:
    ci = root.of(stacks="pr-*", grants="host=*.preview.test")
    await root.ok(CREATE, mounting("pr-1_x_db", "pr-1_x_data"))
    await ci.ok(CREATE, mounting("pr-1_db", "pr-1_data"))
    await ci.ok(CREATE, spec("pr-2_web", labels={"swarmd.route": "pr-2.preview.test:80"}))
    assert {found["Spec"]["Name"] for found in await ci.ok("GET /services")} == {
        "pr-1_db",
        "pr-2_web",
    }
    for body, reason in (
        (spec("prod_web"), "only objects of the stack pr-*"),
        (spec("pr-3_x_web"), "only objects of the stack pr-*"),
        (mounting("pr-1_web", "pr-1_x_data"), "volume=pr-1_x_data"),
        (mounting("pr-1_web", "bank_data"), "volume=bank_data"),
        (spec("pr-3_web", labels={"swarmd.route": "shop.test:80"}), "host=shop.test"),
    ):
        assert reason in await ci.refused(CREATE, body)


async def test_the_names_of_future_matches_are_reserved(root: Client) -> None:
    await root.ok("POST /swarmd/tokens/create", {**TOKEN, "Stacks": ["pr-*"]})
    body = spec(template={"Networks": [{"Target": "shop_net", "Aliases": ["pr-9_db"]}]})
    assert "alias=pr-9_db" in await root.of().refused(CREATE, body)


async def test_the_number_of_matches_is_limited(root: Client, monkeypatch) -> None:
    monkeypatch.setattr(admission, "_MAX_STACKS_PER_PATTERN", 2)
    ci = root.of(stacks="pr-*")
    for name in ("pr-1_web", "pr-2_web", "pr-2_db"):
        await ci.ok(CREATE, spec(name))
    assert "over 2 stacks that match pr-*" in await ci.refused(CREATE, spec("pr-3_web"))


async def test_all_matches_share_one_quota(root: Client) -> None:
    await root.ok("POST /swarmd/stacks/pr-*/quota", {"Tasks": 2})
    ci = root.of(stacks="pr-*")
    await ci.ok(CREATE, spec("pr-1_web"))
    await ci.ok(CREATE, spec("pr-2_web", Mode={"Global": {}}))
    assert "swarmd stack limit 'pr-*' --tasks" in (await ci.ask(CREATE, spec("pr-3_web"))).text
    shown = await ci.ok("GET /swarmd/stacks/pr-1/quota")
    assert (shown["Stack"], shown["Booked"]["Tasks"]) == ("pr-*", 2)
    for scope in ("pr-1", "pr-1*", "p*"):
        answer = await root.ask(f"POST /swarmd/stacks/{scope}/quota", {"Tasks": 9})
        assert "overlaps with pr-*" in answer.text


async def test_a_ttl_needs_the_rights_to_remove_the_stack(root: Client) -> None:
    ci = root.of(stacks="pr-*")
    line = "POST /swarmd/stacks/pr-1/expiry"
    await root.ok(CREATE, spec("pr-2_web"))
    assert "grant managers" in await ci.refused("POST /swarmd/stacks/pr-2/expiry", TTL)
    await root.of("operate", "pr-*").refused(line, TTL)
    assert (await root.of().ask(line, TTL)).status == 404
    await ci.ok(line, TTL)
    assert list(await ci.ok("GET /swarmd/expiries")) == ["pr-1"]
    assert await root.of().ok("GET /swarmd/expiries") == {}
