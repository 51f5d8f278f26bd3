"""A plan accepts what Compose accepts, says what differs, and its remedies end its warnings."""

from pathlib import Path
from typing import Any, cast

import pytest

from swarmd import compose
from swarmd.compose import ComposeError
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.plan import Plan, plan_project
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.deploy.wording import WordedPlan, word_plan
from tests.unit.deploy.helpers.known import Known

SUBNET = "networks: {default: {ipam: {config: [{subnet: 172.22.1.0/24}]}}}"
FIXED = "networks: {default: {ipv4_address: 172.22.1.254}}"
OWNED = "tmpfs: ['/a:mode=0755,uid=101,gid=101', '/b:uid=101', '/c:mode=0700,uid=0']"
DISABLED = "healthcheck: {test: [CMD, 'true'], disable: true}"
SOCKET = "volumes: ['/var/run/docker.sock:/var/run/docker.sock']"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def plan(known=None, top="volumes: {data: }", node=None, **services) -> Plan:
    lines = [f"  {name}: {{image: a, {keys}}}" for name, keys in services.items()]
    text = "\n".join(["services:", *lines, top])
    project = Project(name="s", folder=Path.cwd(), texts={"c.yml": text}, variables={})
    facts = cast("Facts", known or Known())
    return plan_project(facts, project, Request(node=node), lambda _: None)


def word(made: Plan) -> WordedPlan:
    return word_plan(made, made.list_warnings())


def get_container(made: Plan) -> Any:
    return made.specs.services["s_a"]["TaskTemplate"]["ContainerSpec"]


def list_modes(made: Plan) -> list[int | None]:
    return [mount["TmpfsOptions"].get("Mode") for mount in get_container(made)["Mounts"]]


def test_disable_wins_over_a_test_but_not_in_a_stack() -> None:
    assert get_container(plan(a=DISABLED))["Healthcheck"] == {"Test": ["NONE"]}
    stack = compose.load([("c.yml", f"services: {{a: {{image: a, {DISABLED}}}}}")], {})
    with pytest.raises(ComposeError, match="test and disable can't be set at the same time"):
        compose.specs(stack, "s", read_data=lambda *_: b"")


@pytest.mark.parametrize("mount", ["data:/v:rshared", "/srv/v:/v:nocopy"])
def test_the_options_of_another_type_of_mount_are_ignored(mount: str) -> None:
    plain = mount.rpartition(":")[0]
    specs = [plan(node="n1", a=f"volumes: ['{text}']").specs.services for text in (mount, plain)]
    assert specs[0] == specs[1]


def test_the_last_secret_at_a_target_wins() -> None:
    top = "secrets: {x: {external: true}, y: {external: true}}"
    made = plan(top=top, a="secrets: [{source: x, target: t}, {source: y, target: t}]")
    assert [use["SecretName"] for use in get_container(made)["Secrets"]] == ["y"]


def test_a_global_service_ignores_its_replicas_unless_it_is_to_have_none() -> None:
    (warning,) = word(plan(a="deploy: {mode: global, replicas: 1}")).risks
    assert "runs once on each node: remove this key" in warning
    assert not word(plan(a="deploy: {mode: global}")).risks
    with pytest.raises(ComposeError, match="replicas can only be used with"):
        plan(a="deploy: {mode: global, replicas: 0}")


def test_a_new_tmpfs_that_loses_its_owner_is_writable_and_stays_so() -> None:
    made = plan(a=OWNED)
    assert list_modes(made) == [0o1777, 0o1777, 0o700]
    (warning,) = word(made).risks
    assert "mode 1777" in warning
    assert "runc 1.1.8" in warning
    again = plan(Known(services=made.specs.services), a=OWNED)
    assert (again.specs.services, word(again).risks) == (made.specs.services, [])


def test_a_deployed_tmpfs_keeps_its_mode_until_the_remedy_is_followed() -> None:
    deployed = plan(a="tmpfs: ['/a:mode=0755', /b, '/c:mode=0700']").specs.services
    made = plan(Known(services=deployed), a=OWNED)
    assert made.specs.services == deployed
    (warning,) = word(made).risks
    assert "give mode=1777" in warning
    mended = plan(Known(services=deployed), a="tmpfs: ['/a:mode=1777,uid=101']")
    assert (list_modes(mended), word(mended).risks) == ([0o1777], [])


@pytest.mark.parametrize(
    ("key", "entry", "remedy"),
    [("dns", "172.22.1.254", "remove it there"), ("extra_hosts", "ns:172.22.1.254", "`aliases`")],
)
def test_a_key_that_takes_only_addresses_has_its_own_remedy(key, entry, remedy) -> None:
    use = f"{key}: ['{entry}']"
    with pytest.raises(ComposeError, match=f"172.22.1.254 in `{key}` of a: .*{remedy}"):
        plan(top=SUBNET, a=use, unbound=FIXED)
    (warning,) = word(plan(top=SUBNET, a=use, b=use, unbound="")).risks
    assert f"services a, b: {key}: 172.22.1.254 is in network default" in warning
    assert remedy in warning
    assert not word(plan(top=SUBNET, a="", unbound="networks: {default: {aliases: [ns]}}")).risks


def test_a_name_server_is_an_address_outside_the_project() -> None:
    assert not word(plan(top=SUBNET, a="dns: [192.0.2.1, 'fd00::1']")).risks
    with pytest.raises(ComposeError, match=r"unbound is no address.*remove it there"):
        plan(a="dns: [unbound]", unbound="")


def test_a_new_project_is_told_to_share_a_folder_by_its_absolute_path() -> None:
    (warning,) = word(plan(a="volumes: ['./export:/export']")).risks
    assert "absolute path" in warning
    assert "`x-swarmd-bind: [PATH]`" in warning
    path = Path.cwd() / "export"
    made = plan(top=f"x-swarmd-bind: [{path}]", node="n1", a=f"volumes: ['{path}:/export']")
    assert (get_container(made)["Mounts"][0]["Type"], word(made).risks) == ("bind", [])


@pytest.mark.parametrize(
    ("keys", "use"),
    [
        ("network_mode: host", "network_mode: host"),
        ("pid: host", "pid: host"),
        ("ipc: host", "ipc: host"),
        ("devices: [/dev/net/tun, '/dev/ttyUSB0:/dev/stick']", "device /dev/ttyUSB0"),
        ("devices: [/dev/net/tun]", ""),
    ],
)
def test_a_service_that_shares_something_of_its_host_is_asked_for_a_node(
    keys: str, use: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compose, "within_grants", lambda loaded, _: loaded)
    risks = word(plan(a=keys)).risks
    assert [f"their node: a ({use})." in risk for risk in risks] == ([True] if use else [])
    pinned = "deploy: {placement: {constraints: [node.hostname==n1]}}"
    assert not word(plan(a=f"{keys}, {pinned}")).risks


def test_a_missing_folder_is_said_to_get_the_files_of_the_image() -> None:
    made = plan(a="volumes: ['./conf:/conf']")
    assert not get_container(made)["Mounts"][0]["VolumeOptions"].get("NoCopy")
    (line,) = (line for line in word(made).lines if "the image's files" in line)
    assert line.endswith(": ./conf")


def test_missing_folders_share_one_line() -> None:
    lines = word(plan(a="volumes: ['./one:/one', './two:/two']")).lines
    (line,) = (line for line in lines if "the image's files" in line)
    assert line.endswith(": ./one, ./two")


def test_a_global_service_is_told_how_a_port_reaches_its_own_node() -> None:
    def has_hint(port: str) -> bool:
        made = plan(a=f"deploy: {{mode: global}}, ports: [{port}]")
        return any("`mode: host`" in line for line in word(made).lines)

    assert has_hint("'9100:9100'")
    assert not has_hint("{target: 9100, published: 9100, mode: host}")


def test_unset_variables_share_one_warning() -> None:
    (warning,) = word(plan(a="command: $B $A", b="command: $A")).risks
    assert warning.startswith("2 variables are not set")
    assert warning.endswith(": A, B")
    assert not word(plan(a="command: '${B:-} ${A:-}'")).risks


def test_services_with_the_socket_share_one_warning() -> None:
    (warning,) = (risk for risk in word(plan(a=SOCKET, b=SOCKET)).risks if "--node" in risk)
    assert warning.startswith("a, b mount the engine's socket")


def test_read_only_is_advised_only_where_it_frees_a_service() -> None:
    for name in ("a", "b"):
        Path(name).mkdir()
        Path(name, "conf").write_text("1")
    tied = "volumes: ['data:/data', './a:/a']"
    lines = word(plan(a=tied, b="volumes: ['./b:/b']")).lines
    (advice,) = (line for line in lines if "add :ro" in line and "ties no service" in line)
    assert advice.endswith(": ./b")
    lines = word(plan(a=tied, b="volumes: ['./b:/b:ro']")).lines
    assert not any("add :ro" in line or line.startswith("b stays") for line in lines)


def test_uploads_and_empty_folders_share_a_line_each() -> None:
    for name in ("a", "b"):
        Path(name).write_text("1")
    lines = word(plan(Known(), a="volumes: ['./a:/a', './b:/b', './c:/c:ro', './d:/d:ro']")).lines
    assert sum("empty directory" in line and line.endswith(": ./c, ./d") for line in lines) == 1
    assert sum("if not, add :ro" in line and line.endswith(": ./a, ./b") for line in lines) == 1


def test_a_tool_that_may_start_containers_is_told_of_attachable_networks() -> None:
    def is_told(keys: str) -> bool:
        return any("`attachable: true`" in line for line in word(plan(a=keys)).lines)

    socket = "/var/run/docker.sock:/docker.sock"
    assert is_told(f"volumes: ['{socket}']")
    assert not is_told(f"volumes: ['{socket}:ro']")
    assert not is_told(f"volumes: ['{socket}'], network_mode: none")


def test_a_missing_required_variable_is_not_called_a_wrong_format() -> None:
    with pytest.raises(ComposeError, match=r"variable KEY is missing a value: secret\. Set it in"):
        plan(a="environment: {KEY: '${KEY:?secret}'}")
