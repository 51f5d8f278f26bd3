"""What each kind of Kubernetes and Marathon object becomes, and what the report says."""

from typing import Any

import pytest

from swarmd.importing.output import stack_file
from tests.unit.importing.helpers.charts import app, imported, manifest

TEMPLATE = app()["spec"]["template"]


def deploy(kind: str, **spec: object) -> Any:
    return imported(manifest(kind, spec={"template": TEMPLATE, **spec}))[0]["a"]["deploy"]


@pytest.mark.parametrize(
    ("strategy", "order", "parallelism"),
    [
        ({}, "start-first", 2),
        ({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 3}}, "stop-first", 3),
        ({"type": "Recreate"}, "stop-first", 0),
    ],
)
def test_a_deployment_keeps_its_replicas_and_strategy(
    strategy: dict[str, object], order: str, parallelism: int
) -> None:
    found = deploy("Deployment", replicas=5, strategy=strategy)
    assert found["replicas"] == 5
    assert found["update_config"] == {"order": order, "parallelism": parallelism}


def test_a_daemon_set_becomes_a_global_service() -> None:
    assert deploy("DaemonSet") == {"mode": "global"}


@pytest.mark.parametrize(("policy", "ordered"), [("OrderedReady", "yes"), ("Parallel", "no")])
def test_a_stateful_set_keeps_its_order(policy: str, ordered: str) -> None:
    assert deploy("StatefulSet", podManagementPolicy=policy)["labels"]["swarmd.ordered"] == ordered


@pytest.mark.parametrize(
    ("retries", "policy"),
    [(2, {"condition": "on-failure", "max_attempts": 2}), (0, {"condition": "none"})],
)
def test_a_job_keeps_its_completions_and_retries(retries: int, policy: dict[str, object]) -> None:
    found = deploy("Job", completions=4, parallelism=4, backoffLimit=retries)
    assert found == {"mode": "replicated-job", "replicas": 4, "restart_policy": policy}


@pytest.mark.parametrize(
    ("more", "concurrency", "catch_up"),
    [
        ({}, "allow", "yes"),
        ({"concurrencyPolicy": "Forbid"}, "forbid", "yes"),
        ({"concurrencyPolicy": "Replace", "startingDeadlineSeconds": 60}, "replace", None),
    ],
)
def test_a_cron_job_keeps_its_policies(
    more: dict[str, object], concurrency: str, catch_up: str | None
) -> None:
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": TEMPLATE}}, **more}
    labels = imported(manifest("CronJob", spec=spec))[0]["a"]["deploy"]["labels"]
    assert (labels["swarmd.concurrency"], labels.get("swarmd.catch-up")) == (concurrency, catch_up)


def test_an_autoscaler_keeps_its_limits_and_windows() -> None:
    spec = {
        "scaleTargetRef": {"kind": "Deployment", "name": "a"},
        "minReplicas": 2,
        "maxReplicas": 9,
        "targetCPUUtilizationPercentage": 60,
        "behavior": {
            "scaleUp": {"stabilizationWindowSeconds": 10},
            "scaleDown": {"stabilizationWindowSeconds": 20},
        },
    }
    workload = app(container={"resources": {"requests": {"cpu": "100m"}}})
    services, _ = imported(workload, manifest("HorizontalPodAutoscaler", spec=spec))
    assert services["a"]["deploy"]["labels"] == {
        "swarmd.autoscale": "cpu=60%",
        "swarmd.min": "2",
        "swarmd.max": "9",
        "swarmd.scale-up-window": "10s",
        "swarmd.scale-down-window": "20s",
    }


def marathon(path: str, **rest: object) -> dict[str, object]:
    return {"id": path, "container": {"docker": {"image": "busybox"}}, **rest}


def test_a_marathon_app_keeps_its_instances_and_all_seven_operators() -> None:
    rules = ["UNIQUE", "CLUSTER a", "GROUP_BY 3", "LIKE a.", "UNLIKE b.", "MAX_PER 2", "IS a"]
    given = marathon("/shop/web", instances=3, constraints=[["rack", *r.split()] for r in rules])
    found = imported(given)[0]["shop-web"]["deploy"]
    assert found["replicas"] == 3
    assert found["placement"]["constraints"] == [f"node.labels.rack {rule}" for rule in rules]


def test_a_dependency_between_groups_applies_to_their_apps() -> None:
    data = {"id": "data", "apps": [marathon("db")]}
    front = {"id": "front", "dependencies": ["/shop/data"], "apps": [marathon("web")]}
    services, _ = imported({"id": "/shop", "groups": [data, front]})
    assert list(services["shop-front-web"]["depends_on"]) == ["shop-data-db"]


def test_the_containers_of_a_marathon_pod_run_together() -> None:
    containers = [{"name": name, "image": {"id": name}} for name in ("app", "shipper")]
    services, _ = imported({"id": "/p", "containers": containers, "scaling": {"instances": 2}})
    found = {name: (one["image"], one["deploy"]["replicas"]) for name, one in services.items()}
    assert found == {"p": ("app", 2), "p-shipper": ("shipper", 2)}
    assert services["p-shipper"]["network_mode"] == "service:p"


def test_the_report_says_what_became_of_each_field() -> None:
    _, stack = imported(marathon("web", instances=2, cpus=1, disk=5))
    assert stack_file(stack).splitlines()[-5:] == [
        "#   translated  id  to the service web, with the one port that Marathon gives by default",
        "#   kept        container.docker.image  as image",
        "#   kept        instances  as deploy.replicas",
        "#   translated  cpus  to deploy.resources.reservations.cpus",
        "#   left out    disk  because disk space is not reserved",
    ]
