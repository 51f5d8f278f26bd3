"""`swarmd import` of Kubernetes and Marathon files."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from swarmd.cli.main import run
from swarmd.errors import InvalidArgumentError
from swarmd.importing.fields import Outcome
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from swarmd.model.containers.container_options import LIVE, PARSERS, READY
from tests.unit.importing.helpers.files import FOLDER

SHOP, GROUP = ((FOLDER / name).read_text() for name in ("shop.yml", "group.json"))


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def imported(text: str) -> tuple[dict[str, Any], str]:
    Path("in.yml").write_text(text)
    assert run(["import", "in.yml"]) == 0
    assert run(["stack", "check", "stack.yml"]) == 0
    result = Path("stack.yml").read_text()
    return yaml.safe_load(result)["services"], result


def test_kubernetes_workloads_become_services() -> None:
    services, text = imported(SHOP)
    web = services["web"]
    db = services["db"]
    assert web["entrypoint"][-1] == "/www"
    assert web["ports"] == [
        {"target": 80, "published": 30080, "protocol": "tcp", "mode": "ingress"}
    ]
    assert web["depends_on"] == {"web-wait": {"condition": "service_completed_successfully"}}
    assert web["healthcheck"] == {"disable": True}
    assert web["labels"][LIVE].startswith("http://:80/ interval=1s timeout=20s")
    assert "to the container label swarmd.ready" in text
    assert services["web-copy"]["network_mode"] == "service:web"
    assert db["volumes"][0]["per"] == "slot"
    assert db["deploy"]["resources"]["reservations"] == {"cpus": "0.1", "memory": "64M"}
    assert db["deploy"]["placement"]["constraints"] == ["node.hostname UNIQUE"]
    assert db["deploy"]["labels"]["swarmd.autoscale"] == "memory=90%"
    assert services["nightly"]["deploy"]["labels"]["swarmd.time-zone"] == "Europe/Berlin"


def test_names_from_the_input_are_quoted_in_commands_to_paste() -> None:
    app = {
        "id": "web",
        "container": {"docker": {"image": "busybox"}},
        "constraints": [["a;b", "UNIQUE"]],
        "env": {"c;d": {"secret": "s"}},
    }
    text = imported(json.dumps(app))[1]
    assert "--label-add 'a;b'=VALUE" in text
    assert "export IMPORTED_c_d=VALUE" in text


def test_secrets_go_only_into_private_files(capsys: pytest.CaptureFixture[str]) -> None:
    assert "hunter2" not in imported(SHOP)[1] + capsys.readouterr().out
    assert [file.stat().st_mode & 0o777 for file in Path("stack.files").iterdir()] == [0o600] * 2
    assert run(["import", "-o", "-", "in.yml"]) == 1


def test_a_marathon_group_becomes_services() -> None:
    services, text = imported(GROUP)
    assert services.keys() == {"m-api", "m-logs"}
    assert services["m-api"]["depends_on"] == {"m-logs": {"condition": "service_healthy"}}
    assert services["m-api"]["environment"]["PORT0"] == "81"
    assert "$$PORT0" in services["m-api"]["command"][0]
    assert "apps[1]  because it has no Docker image" in text


def test_a_private_port_stays_private() -> None:
    assert "ports" not in imported(GROUP.replace(', "servicePort": 10080', ""))[0]["m-api"]


def test_a_suspended_job_has_no_tasks() -> None:
    assert imported(SHOP + "  suspend: true")[0]["nightly"]["deploy"]["replicas"] == 0


def test_nothing_is_overwritten() -> None:
    Path("stack.yml").write_text("mine")
    assert run(["import", str(FOLDER)]) == 1
    assert [file.read_text() for file in Path().iterdir()] == ["mine"]


def test_a_key_cannot_end_the_comment() -> None:
    text = imported(GROUP.replace("backoffFactor", r"a\nnetworks: 1 #"))[1]
    assert "networks" not in yaml.safe_load(text)


BAD = {
    "in.yml is a Compose file: deploy it": "services: {}",
    "is a Nomad job": '{"Job": {}}',
    "unknown format": 'job "a" {}',
    "`helm template`": "kind: {{ .Values.kind }}",
    "no workload": "",
    "nested too deeply": "&a [*a]",
    "db: spec.maxReplicas is less than": SHOP.replace("maxReplicas: 3", "maxReplicas: 1"),
    "CronJob nightly: spec.schedule": SHOP.replace("0 3 * * *", "0 3 30 2 *"),
    "limits.memory must be a quantity": SHOP.replace("64Mi", "64MB"),
    "the service db could not be deployed": SHOP.replace("64Mi", "64Ki"),
    "second service named web": SHOP.replace("name: nightly", "name: web"),
    "containers[0].image is not a valid": SHOP.replace("busybox", "<image>"),
}


@pytest.mark.parametrize("message", BAD)
def test_bad_input_writes_nothing(message: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("in.yml").write_text(BAD[message])
    assert run(["import", "in.yml"]) == 1
    assert message in capsys.readouterr().err
    assert list(Path().iterdir()) == [Path("in.yml")]


def mappings(value: object) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    for item in value if isinstance(value, list) else ():
        yield from mappings(item)


def translated(documents: object) -> Stack:
    stack = Stack("files", has_network_checks=True)
    import_files(stack, [("in", json.dumps(documents))])
    return stack


@pytest.mark.parametrize("text", [SHOP, GROUP], ids=["kubernetes", "marathon"])
def test_an_unknown_field_is_used_or_reported_wherever_it_is(text: str) -> None:
    documents = list(yaml.safe_load_all(text))
    before = translated(documents)

    def outcome(stack: Stack) -> object:
        lines = [list(one.lines(reasons)) for one, reasons in stack.objects]
        return lines, [service.body for service in stack.services.values()]

    left_out = [
        mapping
        for one, reasons in before.objects
        for line in one.lines(reasons)
        if line.outcome is Outcome.LEFT_OUT
        for mapping in mappings(at(one.value, line.path))
    ]
    for mapping in [one for one in mappings(documents) if one not in left_out]:
        mapping["novel"] = "1"
        assert outcome(translated(documents)) != outcome(before), mapping
        del mapping["novel"]


def at(value: Any, path: str) -> object:
    for key in path.replace("[", ".").replace("]", "").split("."):
        value = value[int(key) if key.isdecimal() else key]
    return value


@pytest.mark.slow
@pytest.mark.parametrize("text", [SHOP, GROUP], ids=["kubernetes", "marathon"])
def test_a_value_of_the_wrong_type_causes_no_crash(text: str) -> None:
    documents = list(yaml.safe_load_all(text))
    for mapping in list(mappings(documents)):
        for key, right in list(mapping.items()):
            for wrong in (None, -1, [[]]):
                mapping[key] = wrong
                with contextlib.suppress(InvalidArgumentError):
                    assert translated(documents).objects
            mapping[key] = right


def pod(container: dict[str, Any], **spec: object) -> Any:
    spec["containers"] = [{"name": "a", "image": "busybox", **container}]
    metadata = {"name": "a", "labels": {"app": "a"}}
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    return imported(json.dumps(manifest))[0]["a"]


@pytest.mark.parametrize(("probe", "period"), [("livenessProbe", "0s"), ("readinessProbe", "600s")])
def test_only_a_liveness_probe_ends_a_slow_start(probe: str, period: str) -> None:
    assert pod({probe: {"exec": {"command": ["true"]}}})["healthcheck"]["start_period"] == period


def test_a_spread_keeps_its_least_number_of_domains() -> None:
    rule = {"topologyKey": "rack", "minDomains": 3, "labelSelector": {"matchLabels": {"app": "a"}}}
    placement = pod({}, topologySpreadConstraints=[rule])["deploy"]["placement"]
    assert placement["constraints"] == ["node.labels.rack GROUP_BY 3"]


def test_sidecars_and_init_jobs_tolerate_the_taints_of_their_pod() -> None:
    a, b, c = ({"name": name, "image": "busybox"} for name in "abc")
    spec = {"containers": [a, b], "initContainers": [c], "tolerations": [{"key": "gpu"}]}
    services, _ = imported(json.dumps({"kind": "Pod", "metadata": {"name": "a"}, "spec": spec}))
    for name in ("a", "a-b", "a-c"):
        assert services[name]["deploy"]["labels"] == {"swarmd.tolerate": "gpu"}


@pytest.mark.parametrize("password", ["*sesame", "!sesame", "!!sesame"])
def test_an_error_does_not_quote_an_unquoted_password(password: str) -> None:
    text = f"kind: Secret\nstringData:\n  k: {password}\n"
    with pytest.raises(InvalidArgumentError, match=r"in:3: .* in quotes") as raised:
        import_files(Stack("files"), [("in", text)])
    assert "sesame" not in str(raised.value)


def test_http_and_tcp_probes_become_labels_beside_a_command() -> None:
    get = {"port": 80, "path": "a b", "httpHeaders": [{"name": "Host", "value": "it's.$me"}]}
    live = {"livenessProbe": {"tcpSocket": {"port": 81}, "initialDelaySeconds": 5}}
    start = {"startupProbe": {"tcpSocket": {"port": 81}, "failureThreshold": 30}}
    labels = pod({"readinessProbe": {"httpGet": get}, **live, **start})["labels"]
    assert labels[LIVE] == "tcp://:81 interval=10s timeout=1s retries=3 start-period=305s"
    ready = PARSERS[READY](labels[READY].replace("$$", "$"))
    assert (ready.path, ready.headers) == ("/a%20b", ("Host: it's.$me",))
    Path("stack.yml").unlink()
    both = pod({"readinessProbe": {"exec": {"command": ["true"]}}, **live})
    assert (both["healthcheck"]["test"], LIVE in both["labels"]) == (["CMD", "true"], True)


@pytest.mark.parametrize(("failures", "labels"), [(3, {READY, LIVE}), (0, {READY})])
def test_a_check_of_marathon_kills_only_if_it_did_there(failures: int, labels: set[str]) -> None:
    check = {"protocol": "MESOS_HTTP", "port": 80, "maxConsecutiveFailures": failures}
    app = {"id": "/a", "container": {"docker": {"image": "busybox"}}, "healthChecks": [check]}
    assert set(imported(json.dumps(app))[0]["a"]["labels"]) == labels
