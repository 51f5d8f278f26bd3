"""`swarmd app` against a simulated swarm."""

import json
import re
from functools import partial
from pathlib import Path

import pytest

from swarmd.api.message import Request
from swarmd.client.http import ApiError
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL
from swarmd.model.user import Caller, Rights, UserRole
from tests.advice import find_commands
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
    assert " removed " in shop.ok("app ls")
    assert "inside a database" in shop(f"{install} --dry-run --set admin=other").err
    shop.ok(install)
    assert read_passwords(shop) == passwords
    assert "keeps its value" not in shop("app upgrade wiki --set admin=another").err
    assert read_passwords(shop) == ("another", passwords[1])
    assert "generates no new password" in shop("app upgrade --dry-run wiki --unset admin").err


def test_other_files_are_refused_with_the_command_that_changes_the_app(shop):
    shop.ok(write(shop))
    (shop.folder / "other.yaml").write_text("services: {web: {image: 'app:2'}}")
    (command,) = find_commands(shop(f"up -d -p wiki -f {shop.folder}/other.yaml").err)
    shop.ok(command.removeprefix("swarmd "))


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
    "bind=/etc/localtime": {"volumes": ["/etc/localtime:/a"]},
    "volume-driver=local": {
        "volumes": ["db:/a"],
        "top": {"volumes": {"db": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}}}},
    },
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
        install = f"{write(shop, **keys)} --domain a.test --node h1"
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


def get_container(shop):
    return read_state(shop)["wiki_web"].task_template.container_spec


def write_with_volume(shop, name, **service):
    return write(shop, top={"volumes": {name: {}}}, volumes=[f"{name}:/data"], **service)


def test_what_gives_no_host_needs_no_word(shop):
    top = {"volumes": {"db": {"driver_opts": {"device": "${UNSET:-}"}}}}
    shop.ok(write(shop, top=top, volumes=["/etc/localtime:/etc/localtime:ro", "db:/a"]))
    [bind] = (mount for mount in get_container(shop).mounts if mount.type == "bind")
    assert bind.bind_options.non_recursive


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_renamed_volume_needs_a_decision(shop, is_removed):
    install = write_with_volume(shop, "old")
    shop.ok(install)
    if is_removed:
        shop.ok("down -p wiki")
    command = install if is_removed else "app upgrade wiki"
    before = read_state(shop)
    write(shop, volumes=[])
    assert "would lose wiki_old at /data" in shop(f"{command} --dry-run").err
    write_with_volume(shop, "new")
    assert "wiki_new at /data, in place of wiki_old" in shop(command).err
    assert read_state(shop) == before
    (shop.folder / "mine.yml").write_text("volumes: {new: {name: wiki_old}}")
    assert shop(f"{command} --dry-run --override {shop.folder}/mine.yml").code == 2
    shop.ok(f"{command} --abandon-data")
    shop.ok("app upgrade --dry-run wiki")


def test_an_upgrade_keeps_backups_and_followed_tags(shop):
    shop.ok(write_with_volume(shop, "db", deploy={"labels": {"swarmd.backup-mode": "live"}}))
    shop.ok("service update -d --backup @daily --follow-image @weekly wiki_web")
    for image in ("app:2", "app:3"):
        write_with_volume(shop, "db", image=image)
        shop.ok("app upgrade wiki")
    labels = read_state(shop)["wiki_web"].labels
    assert (labels["swarmd.backup"], labels["swarmd.follow-image"]) == ("@daily", "@weekly")
    assert "swarmd.backup-mode" not in labels
    shop.ok(f"app export --installed wiki {shop.folder}/out")
    assert "@daily" in (shop.folder / "out/compose.yaml").read_text()


def test_other_changes_are_undone_only_on_the_users_word(shop):
    shop.ok(write(shop))
    shop.ok("service update -d --env-add A=1 --env-rm TITLE --image app:7 wiki_web")
    refusal = shop("app upgrade wiki").err
    assert all(text in refusal for text in ("A is (hidden)", "TITLE is unset", "image is app:7"))
    (shop.folder / "mine.yml").write_text("services: {web: {environment: {A: 1}}}")
    assert "A is 1" not in shop(f"app upgrade wiki --override {shop.folder}/mine.yml").err
    shop.ok("app upgrade wiki --discard-changes")
    assert "A=1" not in get_container(shop).env
    shop.ok("stack rollback wiki")
    assert "A is (hidden)" in shop("app upgrade wiki").err


def test_a_change_that_is_older_than_the_history_is_not_undone(shop, monkeypatch):
    monkeypatch.setattr("swarmd.stacks.recording.KEPT", 2)
    shop.ok(write(shop))
    for name in "abc":
        shop.ok(f"service update -d --label-add {name}=1 wiki_web")
        shop.wait(11)
    assert "labels.a is (hidden) (the history is too short" in shop("app upgrade wiki").err


def test_parameters_last_as_long_as_the_volumes(shop):
    install = write(shop, user="${UID:?}")
    shop.ok(f"{install} --set title=Ours --set UID=7")
    before = get_container(shop).env
    shop.ok("down -p wiki")
    assert "removed" in shop.ok("stack history wiki")
    assert "stored as plain text: UID, title" in shop.ok(install)
    assert get_container(shop).env == before
    shop.ok("down -v -p wiki")
    assert "no app is installed as wiki" in shop("app upgrade wiki").err


def test_what_a_stack_remembers_allows_nothing(shop):
    shop.ok(
        write(shop, deploy={"replicas": 0, "placement": {"constraints": ["node.role!=manager"]}})
    )
    record = json.loads(read_state(shop)["wiki_swarmd-app"])
    write(shop)
    route = "services: {web: {deploy: {labels: {swarmd.route: 'login.a.test:80'}}}}"
    for changes, advice in (
        ({"domain": "a.test", "override": route}, "--allow host=login.a.test --allow managers"),
        ({"source": str(shop.folder)}, f"--catalogue {shop.folder}"),
    ):
        (shop.folder / "record").write_text(json.dumps(record | changes))
        shop.ok(f"config update wiki_swarmd-app {shop.folder}/record")
        assert shop("app upgrade wiki").err.endswith(f"{advice}\n")


def test_a_token_cannot_write_the_record_of_an_app_beyond_its_grants(shop, monkeypatch):
    shop.ok(f"{write(shop, ports=['2222:22'])} --allow port=2222")
    rights = Rights(role=UserRole.DEPLOY, stacks=("wiki",), grants=("managers",))
    request = partial(Request, caller=Caller(name="ci", rights=rights))
    monkeypatch.setattr("swarmd.api.message.Request", request)
    (shop.folder / "record").write_text("{}")
    assert "port=2222" in shop(f"config update wiki_swarmd-app {shop.folder}/record").err


def test_an_app_takes_no_name_that_expires(shop, monkeypatch):
    monkeypatch.setattr("swarmd.apps.install.fetch_expiries", lambda _: {"wiki": {}})
    assert "swarmd stack ttl wiki none" in shop(write(shop)).err


def test_the_manuals_override_takes_a_password(shop, monkeypatch):
    manual = (Path(__file__).parents[3] / "docs/reference/apps.md").read_text()
    example = re.search(r"```yaml\n([^`]*SMTP_PASSWORD[^`]*)```\s+swarmd (.*)", manual)
    monkeypatch.chdir(shop.folder)
    Path("mail.yaml").write_text(example[1])
    shop.ok(f"{write(shop, top={'services': {'wordpress': WEB}})} --name blog")
    for password in ("first-marker", "second-marker"):
        monkeypatch.setenv("SMTP_PASSWORD", password)
        plan = shop(f"{example[2]} --dry-run")
        shown = [plan, shop.ok(example[2]), shop.ok("app upgrade blog"), shop.specs()]
        assert (plan.code, password in str(shown)) == (2, False)
        assert read_state(shop)["blog_env.SMTP_PASSWORD"] == password.encode()
    env = shop.specs()["blog_wordpress"].task_template.container_spec.env
    assert 'SMTP_PASSWORD={{secret "env.SMTP_PASSWORD"}}' in env
    shop.ok("app export --installed blog out")
    shop.ok("up --dry-run -f out/compose.yaml")


def test_the_advised_flags_replace_the_public_passwords(shop):
    toml = f'{TOML}domains = [{{serviceName = "web", port = 80}}]'
    variables = {"ROOT_PASSWORD": "changeme", "API_KEY": "${API_KEY:-changeme2}"}
    install = f"{write(shop, toml, environment=variables)} --domain wiki.test"
    flags = re.findall(r"add (--set \S+=)VALUE", shop(f"{install} --dry-run").err)
    result = shop(f"{install} {' '.join(f'{flag}my-own' for flag in flags)}")
    assert (result.code, len(flags), "public" in result.err) == (0, 2, False), result
    assert "public" not in shop("app upgrade wiki").err
    assert read_state(shop)["wiki_env.ROOT_PASSWORD"] == b"my-own"
    assert not re.search("changeme|my-own", str(shop.specs()))


@pytest.mark.parametrize("data", [b"[", b'{"stack": "\xff"}'])
def test_a_damaged_record_marks_only_its_row(shop, data):
    shop.ok(write(shop))
    (shop.folder / "record").write_bytes(data)
    labels = f"--label {APP_RECORD_LABEL}=yes --label {NAMESPACE_LABEL}=pr-1"
    shop.ok(f"config create {labels} pr-1_swarmd-app {shop.folder}/record")
    result = shop("app ls")
    rows = [line.split()[:2] for line in result.out.splitlines()[1:]]
    assert (result.code, rows) == (0, [["pr-1", "unreadable"], ["wiki", "installed"]])
    assert "pr-1_swarmd-app is damaged" in result.err
    assert "is damaged" in shop("app upgrade pr-1").err
