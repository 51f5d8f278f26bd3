"""What rendered Helm charts and the output of `kubectl get` contain."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from swarmd import compose
from swarmd.cli.main import run
from swarmd.errors import InvalidArgumentError
from swarmd.importing.output import stack_file
from swarmd.importing.stack import EMPTY, Stack
from swarmd.lib.gotemplate.values import Struct
from swarmd.wire.templates import Expander
from tests.unit.importing.helpers.charts import app, imported, manifest, service


def from_secret(owner: str, **rest: object) -> dict[str, Any]:
    return {"name": "PW", "valueFrom": {"secretKeyRef": {"name": owner, "key": "k", **rest}}}


def test_ports_are_mapped_and_a_conflict_gets_a_step() -> None:
    headless = service("all", 1, 2, clusterIP="None")
    found, stack = imported(app(), headless, service("x", 80, 8080), service("y", 80, 9090))
    assert found["a"]["deploy"]["labels"] == {"swarmd.port-map": "80:8080"}
    assert "endpoint_mode" not in found["a"]["deploy"]
    conflict, addresses = stack.steps
    assert re.search(r"y:80 .*port 9090 of tasks\.y", conflict)
    assert re.search(r"all addresses .*tasks\.all", addresses)


@pytest.mark.parametrize(
    ("name", "priority"),
    [
        ("high", "1000"),
        ("", "5"),
        ("system-node-critical", "999999999"),
        ("low", None),
        ("x", None),
    ],
)
def test_a_priority_class_applies_in_all_namespaces(name: str, priority: str | None) -> None:
    one = app(priorityClassName=name)
    other = app("b")
    one["metadata"]["namespace"] = "one"
    other["metadata"]["namespace"] = "other"
    classes = [
        manifest("PriorityClass", title, value=value, globalDefault=title == "usual")
        for title, value in {"high": 1000, "usual": 5, "low": -1}.items()
    ]
    found, stack = imported(classes, one, other)
    assert found["a"]["deploy"].get("labels", {}).get("swarmd.priority") == priority
    assert ("Import again together with the PriorityClass x." in stack.steps) == (name == "x")


@pytest.mark.parametrize("limit", [{"minAvailable": 2}, {"maxUnavailable": "25%"}])
def test_a_disruption_budget_keeps_tasks_running(limit: dict[str, object]) -> None:
    spec = {"selector": {"matchLabels": {"app": "a"}}, **limit}
    found, _ = imported(app(), manifest("PodDisruptionBudget", spec=spec))
    assert found["a"]["deploy"]["labels"] == {"swarmd.min-running": "2"}


def test_removal_hooks_finished_jobs_and_replicas_do_not_run() -> None:
    jobs = {n: app(n) | {"kind": "Job"} for n in ("pre-delete", "test", "pre-install", "done")}
    for hook in ("pre-delete", "test", "pre-install"):
        jobs[hook]["metadata"]["annotations"] = {"helm.sh/hook": hook}
    jobs["done"]["status"] = {"completionTime": "2020-01-01T00:00:00Z"}
    replica = manifest("Pod", "a-5d-x", spec=app()["spec"]["template"]["spec"])
    replica["metadata"]["ownerReferences"] = [{"kind": "ReplicaSet", "name": "a-5d"}]
    assert imported(app(), replica, *jobs.values())[0].keys() == {"a", "pre-install"}


def test_an_object_without_a_namespace_joins_the_only_one() -> None:
    one = app()
    one["metadata"]["namespace"] = "shop"
    found, _ = imported(one, service("x", 80, 80))
    assert "x.shop.svc" in found["a"]["networks"]["default"]["aliases"]


def test_items_of_an_api_list_have_its_kind() -> None:
    item = app()
    del item["kind"]
    assert "a" in imported({"kind": "DeploymentList", "items": [item]})[0]


def test_long_names_leave_room_for_the_stack() -> None:
    assert list(map(len, imported(app("a" * 63), app("a" * 62))[0])) == [48, 48]


def test_variables_expand_secrets_and_fields_of_the_pod() -> None:
    env = [
        from_secret("s"),
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "CPUS", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
        {"name": "URL", "value": "u:$(PW)@$(POD)/$$(PW)$(X)"},
    ]
    container = {"env": env, "args": ["$(URL)", "$(CPUS)"], "resources": {"limits": {"cpu": 1.5}}}
    found, stack = imported(app("a", container), manifest("Secret", "s", stringData={"k": "pw"}))
    assert stack.files["a.env"] == b"PW=pw\nURL=u:pw@{{.Task.Name}}/$(PW)$(X)\n"
    assert found["a"]["command"] == ["$$(URL)", "2"]
    (step,) = stack.steps
    assert re.search(r"URL in a\b.*shell", step)


def test_different_secrets_come_from_different_variables_of_the_shell() -> None:
    found, stack = imported(*(app(name, {"env": [from_secret(name)]}) for name in "ab"))
    assert [found[name]["environment"]["PW"] for name in "ab"] == [
        EMPTY + "${IMPORTED_PW}",
        EMPTY + "${IMPORTED_PW_B}",
    ]
    assert stack.steps[1] == "export IMPORTED_PW_B=VALUE  # the key k of the Secret b in default"


def container_env(stack: Stack, **shell: str) -> list[str]:
    """The variables that the container of the service `a` gets when this shell deploys it."""
    files = [("f", stack_file(stack))]
    loaded = compose.load(
        files, shell, read_file=lambda _: stack.files["a.env"].decode(), folder="/"
    )
    spec = compose.specs(loaded, "s", read_data=bytes).services["s_a"]
    return [
        Expander(Struct("", {})).expand(one) for one in spec["TaskTemplate"]["ContainerSpec"]["Env"]
    ]


def test_a_missing_secret_does_not_take_the_variable_of_its_name() -> None:
    _, stack = imported(app(container={"env": [from_secret("s")]}))
    assert container_env(stack, PW="private") == ["PW="]
    assert container_env(stack, PW="private", IMPORTED_PW="meant") == ["PW=meant"]


@pytest.mark.parametrize("value", ["", " ", "${PW}", '"$PW"', "''", "a\nexport B=$PW"])
def test_no_value_reads_the_shell(value: str) -> None:
    secret = manifest("Secret", "s", stringData={"k": value})
    for variable in (from_secret("s"), {"name": "PW", "value": value}):
        _, stack = imported(app(container={"env": [variable]}), secret)
        assert container_env(stack, PW="private") == [f"PW={value}"]


def test_optional_objects_need_no_step() -> None:
    container = {
        "env": [from_secret("s", optional=True)],
        "envFrom": [{"secretRef": {"name": "s", "optional": True}}],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
    }
    volumes = [{"name": "v", "secret": {"secretName": "s", "optional": True}}]
    assert not imported(app("a", container, volumes=volumes))[1].steps


def test_a_user_other_than_root_can_use_its_mounts() -> None:
    volumes = [
        {"name": "s", "secret": {"secretName": "s", "defaultMode": 0o400}},
        {"name": "e", "emptyDir": {}},
        {"name": "p", "persistentVolumeClaim": {"claimName": "p"}},
    ]
    mounts = {"volumeMounts": [{"name": name, "mountPath": name} for name in "sep"]}
    one = app("a", mounts, volumes=volumes, securityContext={"runAsUser": 7, "fsGroup": 8})
    found, stack = imported(one, manifest("Secret", "s", stringData={"k": "pw", "none": ""}))
    assert found["a"]["group_add"] == ["8"]
    assert found["a"]["secrets"] == [
        {"source": "s_k", "target": "/s/k", "mode": "0440", "gid": "8"}
    ]
    assert [mount["type"] for mount in found["a"]["volumes"]] == ["bind", "volume", "volume"]
    scratch, shared, owner = stack.steps
    assert "writable /e, change that mount to `type: tmpfs`" in scratch
    assert "shared driver" in shared
    assert "STACK_p:/v" in owner
    assert "chown -R 7:8 /v" in owner


@pytest.mark.parametrize("kind", ["Ingress", "NetworkPolicy", "Rollout"])
def test_an_object_that_will_be_missed_gets_a_step(kind: str) -> None:
    (step,) = imported(app(), manifest(kind, spec={"replicas": 1}))[1].steps
    assert step.startswith(f"Replace the {kind} a")


def test_unquoted_text_keeps_its_spelling() -> None:
    words = ["22:22", "1.10", "0755", "no", "1_000", "0x1F"]
    text = json.dumps(app("a", {"args": ["WORDS"]})).replace('"WORDS"', ", ".join(words))
    assert imported(text)[0]["a"]["command"] == words


@pytest.mark.parametrize(
    "text",
    ["${A:?} $", " a\n\n", "a\r\n", "a\x85b", "a\u2028b\n", "\ta\n", "“a”\xa0", "<<", "~"],
)
def test_text_reaches_the_container_unchanged(text: str) -> None:
    stack = imported(app("a", {"args": [text], "env": [{"name": "A$B", "value": text}]}))[1]
    loaded = compose.load([("f", stack_file(stack))], {}, folder="/")
    body: Any = compose.specs(loaded, "s", read_data=lambda *_: b"").services["s_a"]
    container = body["TaskTemplate"]["ContainerSpec"]
    assert (container["Args"], container["Env"]) == ([text], [f"A$B={text}"])


def test_concatenated_files_are_refused() -> None:
    with pytest.raises(InvalidArgumentError, match=r"in:\d+: a second object begins"):
        imported(yaml.safe_dump(app()) + yaml.safe_dump(app("b")))


def test_unread_subdirectories_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "db").mkdir()
    for file in ("a.YAML", "db/b.yml"):
        (tmp_path / file).write_text(json.dumps(app()))
    assert run(["import", "-o", "-", str(tmp_path)]) == 0
    assert f"Name the subdirectory {tmp_path}/db too" in capsys.readouterr().out


def test_a_line_break_in_the_input_does_not_split_a_step(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source = tmp_path / "a.json"
    source.write_text(json.dumps(app(container={"env": [from_secret("s\ndate")]})))
    assert run(["import", "-o", str(tmp_path / "stack.yml"), str(source)]) == 0
    assert "# the key k of the Secret s?date in default\n" in capsys.readouterr().out


@pytest.mark.parametrize(("name", "asked"), [("db.pw", "IMPORTED_db_pw"), ("2FA", "IMPORTED_2FA")])
def test_a_shell_can_export_each_variable_of_a_step(name: str, asked: str) -> None:
    found, stack = imported(app(container={"env": [from_secret("s") | {"name": name}]}))
    assert found["a"]["environment"] == {name: f"{EMPTY}${{{asked}}}"}
    assert stack.steps[0].startswith(f"export {asked}=VALUE ")


@pytest.mark.parametrize("name", ["HOME\nX", "export X", "#X", "X=Y"])
def test_a_name_that_an_env_file_would_misread_is_refused(name: str) -> None:
    reader = app(container={"envFrom": [{"secretRef": {"name": "s"}}]})
    with pytest.raises(InvalidArgumentError, match="has a secret in the variable"):
        imported(reader, manifest("Secret", "s", stringData={name: "$HOME"}))


@pytest.mark.parametrize("encoded", ["/w==", "AA=="])
def test_binary_data_gets_a_step_instead_of_a_variable(encoded: str) -> None:
    secret = manifest("Secret", "s", data={"k": encoded})
    _, stack = imported(app(container={"env": [from_secret("s")]}), secret)
    assert not stack.files
    assert stack.steps == ["If a needs the binary data of PW, mount it as a file."]


def test_resolver_options_are_kept_except_ndots() -> None:
    options = [{"name": "ndots", "value": "2"}, {"name": "timeout", "value": 1}, {"name": "edns0"}]
    found, stack = imported(app(dnsConfig={"options": options}))
    assert found["a"]["dns_opt"] == ["timeout:1", "edns0"]
    assert "resolve without search domains" in stack_file(stack)
