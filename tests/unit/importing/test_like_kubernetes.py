"""Manifests keep the meaning that kubectl and the kubelet give them."""

import shlex
from typing import Any

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from tests.unit.importing.helpers.charts import app, imported, manifest

POD = """
kind: Pod
metadata: {name: a}
spec:
  containers:
  - name: a
    image: busybox
"""
SITE = manifest("ConfigMap", "site", data={"site.conf": "x"})


@pytest.mark.parametrize(
    ("lines", "command"),
    [
        ("args: [x]\t", ["x"]),
        ("args:\t[x]\t# why", ["x"]),
        ("args: [http://x/?a=b]", ["http://x/?a=b"]),
        ("args: [<<]", ["<<"]),
        ("args: [&w x, &w z, *w]", ["x", "z", "z"]),
    ],
)
def test_yaml_that_kubectl_reads(lines: str, command: list[str]) -> None:
    assert imported(f"{POD}    {lines}\n")[0]["a"]["command"] == command


def test_an_octal_mode_of_yaml_1_2() -> None:
    text = f"""{POD}    volumeMounts: [{{name: v, mountPath: /x}}]
  volumes: [{{name: v, configMap: {{name: site, defaultMode: 0o750}}}}]"""
    assert imported(text, SITE)[0]["a"]["configs"][0]["mode"] == "0750"


def test_deep_yaml_does_not_reach_the_c_composer() -> None:
    with pytest.raises(InvalidArgumentError, match="exceeded maximum nesting depth"):
        imported("a: " + "[" * 200_000)


@pytest.mark.parametrize("part", ["", "site.conf"])
def test_a_mounted_directory_hides_the_files_of_the_image(part: str) -> None:
    mount = {"name": "v", "mountPath": f"/conf.d/{part}".rstrip("/"), "subPath": part}
    volume = {"name": "v", "configMap": {"name": "site"}}
    found = imported(app(container={"volumeMounts": [mount]}, volumes=[volume]), SITE)[0]["a"]
    assert found["configs"][0]["target"] == "/conf.d/site.conf"
    hiding = [(one["type"], one["target"]) for one in found.get("volumes", ())]
    assert hiding == ([] if part else [("tmpfs", "/conf.d")])


def test_a_part_of_a_volume_that_cannot_be_chosen_gets_a_step() -> None:
    mount = {"name": "v", "mountPath": "/logs", "subPathExpr": "$(POD)"}
    volume = {"name": "v", "hostPath": {"path": "/var/log"}}
    stack = imported(app(container={"volumeMounts": [mount]}, volumes=[volume]))[1]
    (step,) = stack.steps
    assert "/logs of a" in step
    assert "whole volume" in step


def test_variables_are_expanded_in_a_probe() -> None:
    probe = {"exec": {"command": ["check", "-p$(PORT)", "$$(PORT)", "$(date)"]}}
    container = {"env": [{"name": "PORT", "value": "81"}], "livenessProbe": probe}
    test = imported(app(container=container))[1].services["a"].body["healthcheck"]["test"]
    assert test == ["CMD", "check", "-p81", "$(PORT)", "$(date)"]


def test_a_probe_sends_its_headers() -> None:
    stack = Stack("files", has_network_checks=True)
    probe = "livenessProbe: {httpGet: {port: 80, httpHeaders: [{name: Host, value: it's.me}]}}"
    import_files(stack, [("in", f"{POD}    {probe}")])
    for command in stack.services["a"].body["healthcheck"]["test"][1].split(" || "):
        assert shlex.split(command)[-3:] == ["--header", "Host: it's.me", "http://127.0.0.1:80/"]


def test_tiny_resources_are_raised_to_what_can_run() -> None:
    resources = {"limits": {"cpu": "5m"}, "requests": {"cpu": "1m", "memory": "1Mi"}}
    assert imported(app(container={"resources": resources}))[0]["a"]["deploy"]["resources"] == {
        "limits": {"cpus": "0.01"},
        "reservations": {"cpus": "0.001", "memory": "4M"},
    }


@pytest.mark.parametrize(
    ("given", "schedule", "zone"),
    [
        ("CRON_TZ=Asia/Tokyo 0 3 * * ?", "0 3 * * *", "Asia/Tokyo"),
        ("TZ=Asia/Tokyo @daily", "@daily", "Asia/Tokyo"),
        ("0 3 */2 * *", "0 3 */2 * *", None),
        ("0 3 */2 * MON", "0 3 1-31/2 * MON", None),
        ("0 3 1 * */2", "0 3 1 * 0-6/2", None),
        ("0 3 * * 1/2", "0 3 * * 1-6/2", None),
        ("0 3 * * 1-5/2", "0 3 * * 1-5/2", None),
    ],
)
def test_a_schedule_keeps_its_days(given: str, schedule: str, zone: str | None) -> None:
    job = {"spec": {"template": app()["spec"]["template"]}}
    found = imported(manifest("CronJob", spec={"schedule": given, "jobTemplate": job}))[0]
    labels = found["a"]["deploy"]["labels"]
    assert (labels["swarmd.schedule"], labels.get("swarmd.time-zone")) == (schedule, zone)


def autoscaled(replicas: int, metric: dict[str, Any]) -> Any:
    workload = app()
    workload["spec"]["replicas"] = replicas
    target = {"kind": "Deployment", "name": "a"}
    spec = {"scaleTargetRef": target, "maxReplicas": 5, "metrics": [metric]}
    found = imported(workload, manifest("HorizontalPodAutoscaler", spec=spec))[0]
    return found["a"]["deploy"].get("labels", {}).get("swarmd.autoscale")


def test_an_autoscaler_may_name_the_container() -> None:
    resource = {"name": "cpu", "container": "c", "target": {"averageValue": "500m"}}
    assert autoscaled(1, {"type": "ContainerResource", "containerResource": resource}) == "cpu=0.5"


def test_an_autoscaler_does_not_start_a_stopped_workload() -> None:
    metric = {"resource": {"name": "cpu", "target": {"averageValue": 1}}}
    assert (autoscaled(0, metric), autoscaled(1, metric)) == (None, "cpu=1")


def test_a_host_port_keeps_its_address() -> None:
    text = f"{POD}    ports: [{{containerPort: 80, hostPort: 8080, hostIP: 127.0.0.1}}]\n"
    (port,) = imported(text)[0]["a"]["ports"]
    assert (port["host_ip"], port["published"], port["mode"]) == ("127.0.0.1", 8080, "host")


@pytest.mark.parametrize("container", [{}, {"livenessProbe": {"httpGet": {"port": 80}}}])
def test_the_images_own_health_check_does_not_apply(container: dict[str, Any]) -> None:
    assert imported(app(container=container))[0]["a"]["healthcheck"] == {"disable": True}


def test_no_name_of_the_input_is_shell_syntax_among_the_steps() -> None:
    name = "x$(id)`id`;'\"|&>"
    container = {
        "envFrom": [{"secretRef": {"name": name}}],
        "env": [{"name": "PW", "valueFrom": {"secretKeyRef": {"name": name, "key": name}}}],
    }
    outside = manifest("Service", name, spec={"externalName": name})
    steps = imported(app(container=container), manifest("Ingress", name), outside)[1].steps
    assert sum("x??id??id?" in step for step in steps) == 4
    assert "(id)" not in "".join(steps)
