"""Who may generate and reveal a secret."""

from swarmd.api.leader import REQUEST_ID_HEADER
from tests.unit.api.access.parts import Client, owned, spec
from tests.unit.api.fake_cluster import request

CREATE = "POST /secrets/create"
REVEAL = "POST /swarmd/secrets/shop_pw/reveal"
PASSWORD = owned("shop_pw", Generator="password")
IN_COMMANDS = {"Labels": {"swarmd.command-secrets": "yes"}}


async def test_a_deployer_generates_but_does_not_reveal(root: Client) -> None:
    await root.of().ok(CREATE, PASSWORD)
    await root.of().ok("POST /services/create", spec(container=IN_COMMANDS))
    await root.of().refused(REVEAL)
    await root.of(stacks="").refused(REVEAL)
    assert len((await root.ok(REVEAL))["Value"]) == 32


async def test_a_second_deployment_does_not_replace_the_value(root: Client) -> None:
    await root.ok(CREATE, PASSWORD)
    first = await root.ok(REVEAL)
    assert (await root.ask(CREATE, PASSWORD)).status == 409
    for body in (PASSWORD, owned("shop_pw")):
        await root.ok("POST /secrets/shop_pw/update", body, version=root.version)
    assert (await root.ask("DELETE /secrets/shop_pw")).status == 400
    assert await root.ok(REVEAL) == first


async def test_supplied_data_is_never_revealed(root: Client) -> None:
    await root.ok(CREATE, PASSWORD)
    for body in (owned("shop_key", Generator="hex"), {**PASSWORD, "Data": "bmV3"}):
        await root.ok(f"POST /secrets/{body['Name']}/update", body, version=root.version)
        answer = await root.ask(f"POST /swarmd/secrets/{body['Name']}/reveal")
        assert "did not generate" in answer.text


async def test_each_reveal_is_recorded(root: Client) -> None:
    await root.ok(CREATE, PASSWORD)
    repeated = request(id="shop_pw", body={}, headers={REQUEST_ID_HEADER: "same"})
    for _ in range(2):
        assert (await root.api.front.answer("secret_reveal", repeated)).status == 200
    planned = {"Requests": [dict(zip(("Method", "Path"), REVEAL.split(), strict=True))]}
    assert "cannot be planned" in (await root.ask("POST /swarmd/plan", planned)).text
    events = (await root.ok("GET /swarmd/history", limit=1000))["Events"]
    assert [event["Text"] for event in events].count("secret shop_pw revealed") == 2


async def test_a_stack_neither_signs_with_nor_adopts_a_foreign_secret(root: Client) -> None:
    answer = await root.of().ask(CREATE, owned("shop_jwt", Generator="jwt:bank_key:{}"))
    assert "of the same stack" in answer.text
    await root.of().refused(CREATE, owned("bank_jwt", Generator="jwt:bank_key:{}"))
    await root.of().ok(CREATE, owned("shop_jwt", Generator="jwt:shop_key:{}"))
    adopted = {**PASSWORD, "Name": "bank_key"}
    answer = await root.ask("POST /secrets/bank_key/update", adopted, version=root.version)
    assert "belongs to stack bank" in answer.text


async def test_a_command_is_a_template_only_with_the_label(root: Client) -> None:
    command = {"Args": ['{{secret "missing"}}']}
    answer = await root.ask("POST /services/create", spec(container=command | IN_COMMANDS))
    assert "secret target missing not found" in answer.text
    await root.ok("POST /services/create", spec(container=command))


async def test_a_deployer_does_not_destroy_a_value_that_has_outlasted_its_services(
    root: Client,
) -> None:
    ci = root.of()
    update = ("POST /secrets/shop_pw/update", {**PASSWORD, "Data": "bmV3"})
    secret_id = (await root.ok(CREATE, PASSWORD))["ID"]
    value = await root.ok(REVEAL)
    assert "an administrator can" in (await ci.ask("DELETE /secrets/shop_pw", force=1)).text
    assert "ask an administrator" in await ci.refused(*update, version=root.version)
    assert await root.ok(REVEAL) == value
    file = {"Name": "pw", "UID": "0", "GID": "0", "Mode": 0o444}
    secrets = [{"SecretID": secret_id, "SecretName": "shop_pw", "File": file}]
    await ci.ok("POST /services/create", spec(container={"Secrets": secrets}))
    await ci.ok(*update, version=root.version)


async def test_a_reveal_does_not_show_the_name_to_another_stack(root: Client) -> None:
    await root.ok(CREATE, PASSWORD)
    await root.ok(REVEAL)
    assert "shop_pw" not in str(await root.of(stacks="bank").ok("GET /swarmd/history", limit=1000))
