"""What a stack cannot do as the old system did is either translated, or gets a step."""

import json
from typing import Any

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from tests.unit.importing.helpers.charts import app, imported, manifest, service

ACCOUNT = manifest("ServiceAccount", "w")
POD = "kind: Pod\nmetadata:\n  name: a\nspec:\n  containers:\n    - name: a\n      image: busybox\n"


def binding(name: str) -> dict[str, Any]:
    return manifest("ClusterRoleBinding", subjects=[{"kind": "ServiceAccount", "name": name}])


@pytest.mark.parametrize(
    ("spec", "others", "has_step"),
    [
        ({}, [], False),
        ({}, [binding("default")], True),
        ({"serviceAccountName": "w"}, [], True),
        ({"serviceAccountName": "w"}, [ACCOUNT], False),
        ({"serviceAccountName": "w"}, [ACCOUNT, binding("w")], True),
        ({"serviceAccountName": "w", "automountServiceAccountToken": False}, [binding("w")], False),
        ({"volumes": [{"projected": {"sources": [{"serviceAccountToken": {}}]}}]}, [], True),
    ],
)
def test_a_pod_that_may_call_the_kubernetes_api_gets_a_step(
    spec: dict[str, Any], others: list[object], has_step: bool
) -> None:
    steps = imported(app(**spec), *others)[1].steps
    assert any("no Kubernetes API" in step for step in steps) == has_step


@pytest.mark.parametrize(
    ("workload", "words"),
    [
        (app(hostPID=True), "without hostPID"),
        (app(hostIPC=True), "without hostIPC"),
        (app(shareProcessNamespace=True), "without shareProcessNamespace"),
        (app(hostUsers=False), "user namespace"),
        (app(runtimeClassName="gvisor"), "runtime class gvisor"),
        (app(container={"lifecycle": {"postStart": {"exec": {}}}}), "postStart hook"),
        (app(container={"lifecycle": {"preStop": {"sleep": {}}}}), "preStop hook"),
        (app(container={"volumeDevices": [{"devicePath": "/dev/x"}]}), "block device at /dev/x"),
    ],
)
def test_what_a_pod_loses_gets_a_step(workload: object, words: str) -> None:
    (step,) = imported(workload)[1].steps
    assert words in step


@pytest.mark.parametrize(
    ("ranges", "notes", "is_open"),
    [
        (["192.0.2.0/24"], {}, False),
        (["0.0.0.0/0"], {}, True),
        ([], {"service.beta.kubernetes.io/load-balancer-source-ranges": "192.0.2.0/24"}, False),
        ([], {"service.beta.kubernetes.io/azure-load-balancer-internal": "true"}, False),
        ([], {"service.beta.kubernetes.io/azure-load-balancer-internal": "false"}, True),
        ([], {"networking.gke.io/load-balancer-type": "Internal"}, False),
        ([], {"service.beta.kubernetes.io/aws-load-balancer-scheme": "internet-facing"}, True),
    ],
)
def test_a_port_for_some_clients_is_not_opened_to_all(
    ranges: list[str], notes: dict[str, str], is_open: bool
) -> None:
    front = service("x", 5432, 5433, type="LoadBalancer", loadBalancerSourceRanges=ranges)
    front["metadata"]["annotations"] = notes
    found, stack = imported(app(), front)
    assert ("ports" in found["a"]) == is_open
    assert ["add 5432:5433/tcp" in step for step in stack.steps] == [True] * (not is_open)


def test_a_workload_that_a_published_port_does_not_reach_is_named() -> None:
    green = app("green")
    green["spec"]["template"]["metadata"]["labels"] = {"app": "a"}
    (step,) = imported(app(), green, service("x", 80, 80, type="NodePort"))[1].steps
    assert all(words in step for words in ("Only a ", "port 80 of x", "not green")), step


def with_claims(volume: dict[str, Any], **claims: dict[str, Any]) -> tuple[Any, Stack]:
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in claims]
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    reader = app(container={"volumeMounts": mounts}, volumes=volumes)
    reader["spec"]["replicas"] = 1
    found, stack = imported(
        reader,
        manifest("PersistentVolume", "pv", spec=volume),
        [manifest("PersistentVolumeClaim", name, spec=spec) for name, spec in claims.items()],
    )
    return found["a"], stack


NFS = {"nfs": {"server": "files", "path": "/x"}, "mountOptions": ["hard"]}


@pytest.mark.parametrize(
    ("volume", "claim"),
    [
        ({"storageClassName": "other"}, {"volumeName": "pv"}),
        ({"claimRef": {"name": "data"}}, {}),
        ({"storageClassName": "manual"}, {"storageClassName": "manual"}),
    ],
)
def test_a_claim_leads_to_the_data_of_its_volume(volume: Any, claim: Any) -> None:
    found, stack = with_claims(NFS | volume, data=claim)
    options = {"type": "nfs", "o": "addr=files,hard", "device": ":/x/"}
    assert stack.top.body["volumes"] == {"data": {"driver_opts": options}}
    assert "labels" not in found["deploy"]
    assert not stack.steps


@pytest.mark.parametrize(
    ("volume", "claims"),
    [
        ({"csi": {"driver": "disks"}}, {"data": {"volumeName": "pv"}}),
        (NFS, {"data": {"storageClassName": "fast"}}),
        (NFS, {"data": {}, "more": {}}),
    ],
)
def test_data_that_no_mount_leads_to_is_named(volume: Any, claims: Any) -> None:
    stack = with_claims(volume, **claims)[1]
    assert stack.top.body["volumes"]["data"] == {}
    (step,) = stack.steps
    assert step.startswith("Copy the data of the PersistentVolume pv ")


def test_a_directory_of_a_host_keeps_its_service_there() -> None:
    host = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["h2"]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}
    found, stack = with_claims({"local": {"path": "/mnt"}, "nodeAffinity": affinity}, data={})
    assert found["volumes"] == [{"type": "bind", "source": "/mnt", "target": "/data"}]
    assert found["deploy"]["placement"]["constraints"] == ["node.hostname == h2"]
    assert not stack.steps
    found, stack = with_claims({"hostPath": {"path": "/mnt"}}, data={})
    assert found["volumes"][0]["source"] == "/mnt"
    (step,) = stack.steps
    assert "Constrain a " in step
    assert "PersistentVolume pv" in step


@pytest.mark.parametrize(
    ("policy", "own", "init"),
    [("Never", "none", "none"), ("OnFailure", "on-failure", "on-failure")],
)
def test_the_restart_policy_of_a_pod_reaches_all_its_containers(
    policy: str, own: str, init: str
) -> None:
    one, two, first, helper = ({"name": name, "image": "busybox"} for name in "bcde")
    inits = [first, helper | {"restartPolicy": "Always"}]
    spec = {"restartPolicy": policy, "containers": [one, two], "initContainers": inits}
    found = imported(manifest("Pod", spec=spec))[0]
    conditions = [
        one["deploy"].get("restart_policy", {}).get("condition") for one in found.values()
    ]
    assert dict(zip(found, conditions, strict=True)) == {
        "a": own,
        "a-c": own,
        "a-d": init,
        "a-e": None,
    }


def test_a_job_keeps_its_deadline() -> None:
    spec = {"activeDeadlineSeconds": 90, "template": app()["spec"]["template"]}
    found = imported(manifest("Job", spec=spec))[0]
    assert found["a"]["deploy"]["labels"] == {"swarmd.time-limit": "90s"}


MARATHON = {"id": "a", "container": {"docker": {"image": "busybox"}}}


@pytest.mark.parametrize(
    ("more", "port", "is_published"),
    [
        ({}, "31000", True),
        ({"networks": [{"mode": "container/bridge"}]}, "31000", True),
        ({"networks": [{"name": "dcos"}]}, "31000", False),
        ({"portDefinitions": []}, None, False),
    ],
)
def test_an_app_that_declares_no_ports_gets_one(more: Any, port: str, is_published: bool) -> None:
    found = imported(MARATHON | more)[0]["a"]
    assert [found["environment"].get(name) for name in ("PORT0", "PORT", "PORTS")] == [port] * 3
    assert ("ports" in found) == is_published


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (POD.replace(" ", "\u00a0"), "in:1: this line has a no-break space"),
        (POD.replace("  ", "\t"), "in:3: this line is indented with tabs"),
        (f"```yaml\n{POD}```\n", "in:1: this line is a Markdown code fence"),
        (json.dumps(MARATHON, indent=2).replace(" ", "\u00a0"), "in:2: this line has a no-break"),
    ],
)
def test_pasted_text_is_read_like_a_stack_file(text: str, words: str) -> None:
    found, stack = imported(text)
    assert found["a"]["image"] == "busybox"
    (step,) = stack.steps
    assert words in step


def test_json_may_be_indented_with_tabs() -> None:
    assert not imported(json.dumps(MARATHON, indent="\t"))[1].steps


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("a.yml", POD.replace("  name", "\tname"), "a.yml:3: .*indented with a tab"),
        ("a.json", '{"id":\u00a0"a"}', "That is a no-break space"),
        ("a.json", "{\u201cid\u201d: 1}", "That is a left double quotation mark"),
        ("a.yml", POD.replace("name: a", "name: \u65e5\u672c", 1), "has no Latin letter"),
    ],
)
def test_a_refusal_of_pasted_text_names_its_cause(name: str, text: str, cause: str) -> None:
    with pytest.raises(InvalidArgumentError, match=cause):
        import_files(Stack("files"), [(name, text)])
