"""`swarmd app` against a simulated swarm."""

import json
from functools import partial

import pytest

from swarmd.api.message import Request
from swarmd.client.http import ApiError
from swarmd.model.user import Caller, Rights, UserRole
from tests.unit.stacks.simulated import simulated

pytestmark = pytest.mark.slow

TOML = """
[variables]
db = "${password}"
admin = "${password}"
title = "Wiki"
[config]
env = ["DB=${db}", "ADMIN=${admin}", "TITLE=${title}", "SINCE=${timestamp}", "WHO=${username}"]
mounts = [{filePath = "a.ini", content = "${title}"}, {filePath = "b.ini", content = "${db}"}]
"""
WEB = {
    "image": "app:1",
    "env_file": ".env",
    "command": "serve -p$ADMIN",
    "volumes": ["../files:/etc/app:ro"],
}


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as made:
        yield made


def write(shop, toml=TOML, top=None, **service):
    """Write the template, and return the command that installs it."""
    folder = shop.folder / "wiki"
    folder.mkdir(exist_ok=True)
    (folder / "template.toml").write_text(toml)
    file = {"services": {"web": WEB | service}, **(top or {})}
    (folder / "docker-compose.yml").write_text(json.dumps(file))
    return f"app install {folder}"


def read_state(shop):
    shop.wait(1)
    return shop.state()


def read_passwords(shop):
    state = read_state(shop)
    return state["wiki_admin"].decode(), state["wiki_db"].decode()


def test_passwords_stay_and_show_nowhere(shop):
    install = write(shop)
    command = f"{install} --set admin=chosen-by-ada --set title=Ours"
    shown = [shop(f"{command} --dry-run"), shop.ok(command)]
    passwords = read_passwords(shop)
    assert (shown[0].code, passwords[0]) == (2, "chosen-by-ada")
    shop.ok("app upgrade --dry-run wiki")
    assert "the stack wiki exists" in shop(install).err
    write(shop, image="app:2")
    shown += map(shop.ok, ("app upgrade wiki", "stack history wiki 1", "history", "app ls"))
    assert read_passwords(shop) == passwords
    assert "TITLE=Ours" in shop.specs()["wiki_web"].task_template.container_spec.env
    shown += [
        shop.specs(),
        shop.view.stacks(),
        shop.view.configs(),
        shop.state()["wiki_swarmd-app"],
    ]
    assert not any(password in str(shown) for password in passwords)
    shop.ok("down -p wiki")
    assert "wiki" not in shop.ok("app ls")
    assert "no app is installed as wiki" in shop("app upgrade wiki").err
    shop.ok(install)
    assert read_passwords(shop) == passwords
    assert "keeps its value" not in shop("app upgrade wiki --set admin=another").err
    assert read_passwords(shop) == ("another", passwords[1])


def test_rollbacks_take_the_parameters_back(shop):
    shop.ok(write(shop))
    record = read_state(shop)["wiki_swarmd-app"]
    write(shop, image="broken:2")
    assert "back at revision 1" in shop("app upgrade wiki --set title=New").err
    assert read_state(shop)["wiki_swarmd-app"] == record
    write(shop, image="app:2")
    shop.ok("app upgrade wiki --set title=New")
    shop.ok("stack rollback wiki 1")
    assert read_state(shop)["wiki_swarmd-app"] == record


def test_an_override_is_remembered_and_an_export_changes_nothing(shop):
    (shop.folder / "mine.yml").write_text("services: {web: {deploy: {replicas: 0}}}")
    shop.ok(f"{write(shop)} --override {shop.folder}/mine.yml --set admin=chosen")
    shop.ok("app upgrade wiki --set title=New")
    assert read_state(shop)["wiki_web"].mode.replicated.replicas == 0
    shop.ok(f"app export --installed wiki {shop.folder}/out")
    shop.ok(f"up --dry-run -f {shop.folder}/out/compose.yaml")


@pytest.mark.parametrize("flag", ["--new-passwords", "--set database=old"])
def test_a_renamed_password_needs_a_decision(shop, flag):
    shop.ok(write(shop))
    write(shop, TOML.replace("db", "database"))
    assert "now generates database" in shop("app upgrade wiki").err
    shop.ok(f"app upgrade wiki {flag}")


NEEDS = {
    "bind=/srv:ro": {"volumes": ["/srv:/a:ro"]},
    "port=2222": {"ports": ["2222:22"]},
    "capability=CAP_SYS_ADMIN": {"cap_add": ["SYS_ADMIN"]},
    "network=host": {"network_mode": "host"},
    "unconfined": {"security_opt": ["seccomp=unconfined"]},
    "discover": {"labels": {"swarmd.api": "discover"}},
    "host=not-a.test": {"deploy": {"labels": {"swarmd.route": "not-a.test:80,b.a.test:80"}}},
    "volume=shop_data": {"volumes": ["db:/a"], "top": {"volumes": {"db": {"name": "shop_data"}}}},
    "secret=shop_key": {
        "secrets": ["shop_key"],
        "top": {"secrets": {"shop_key": {"external": True}}},
    },
    "network=shop_default": {
        "top": {"networks": {"default": {"name": "shop_default", "external": True}}}
    },
}


def test_all_beyond_the_stack_needs_the_users_word(shop):
    shop.deploy({"db": {"secrets": ["key"]}}, key="theirs")
    before = read_state(shop)
    for grant, keys in NEEDS.items():
        install = f"{write(shop, **keys)} --domain a.test"
        refusal = shop(install).err
        assert f"wiki/docker-compose.yml:1: service wiki_web needs {grant}" in refusal
        assert shop(f"{install} --dry-run {refusal.rpartition('add:')[2]}").code == 2
        assert refusal.endswith(f"add: --allow {grant}\n")
    assert read_state(shop) == before


def test_an_upgrade_asks_only_for_what_is_new(shop):
    keys = {"ports": ["2222:22"], "volumes": ["/srv:/a:ro"]}
    shop.ok(f"{write(shop, **keys)} --node h1 --allow port=2222 --allow bind=/srv:ro")
    write(shop, **keys | {"volumes": ["/srv:/a"]})
    assert shop("app upgrade wiki").err.endswith("add: --allow bind=/srv\n")


def test_a_token_installs_within_its_own_rights(shop, monkeypatch):
    rights = Rights(role=UserRole.DEPLOY, stacks=("wiki",), grants=("managers",))
    request = partial(Request, caller=Caller(name="ci", rights=rights))
    monkeypatch.setattr("swarmd.api.message.Request", request)
    shop.ok(f"{write(shop)} --set admin=chosen")
    shop.ok("app upgrade wiki --set title=New")
    write(shop, ports=["2222:22"])
    assert "--grant-add port=2222" in shop("app upgrade wiki --allow port=2222").err
    with pytest.raises(ApiError, match="whose specs you may see"):
        shop.call("POST", "/swarmd/plan", {"needs-of": "other"}, body={})


def test_plans_and_refusals_cannot_drive_the_terminal(shop):
    text = "\x1b]0;title\a"
    for keys in (
        {text: 1},
        {"environment": {text: text}},
        {"volumes": [f"/{text}:/a:ro,{text}"]},
        {"volumes": [f"./{text}:/{text}"]},
    ):
        ran = shop(f"{write(shop, **keys)} --dry-run")
        assert "0;title" in ran.out + ran.err
        assert "\x1b" not in ran.out + ran.err
