"""An import joins no data or names that were apart, and says when it splits shared data."""

from typing import Any

import pytest

from tests.unit.importing.helpers.charts import app, imported, service


def within(space: str, *objects: dict[str, Any]) -> list[dict[str, Any]]:
    return [one | {"metadata": one["metadata"] | {"namespace": space}} for one in objects]


def with_claim(name: str, claim: str, part: str = "") -> dict[str, Any]:
    mounts = {"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": part}]}
    one = app(name, mounts, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": claim}}])
    one["spec"]["replicas"] = 1
    return one


def volumes(*documents: object) -> list[str]:
    return [one["volumes"][0]["source"] for one in imported(*documents)[0].values()]


def test_claims_of_one_name_in_two_namespaces_are_two_volumes() -> None:
    documents = within("shop", with_claim("a", "data")) + within("blog", with_claim("b", "data"))
    first, second = volumes(documents)
    assert first == "data" != second
    assert not imported(documents)[1].steps


@pytest.mark.parametrize(
    ("one", "other", "count"),
    [
        (("db.1",), ("db-1",), 2),
        (("data", "db"), ("data-db",), 2),
        (("data", "x/y"), ("data", "x-y"), 2),
        (("data", "x"), ("data", "./x/"), 1),
    ],
)
def test_only_the_same_data_shares_a_volume(
    one: tuple[str, ...], other: tuple[str, ...], count: int
) -> None:
    documents = [with_claim("a", *one), *within("shop", with_claim("b", *other))]
    assert len(set(volumes(documents))) == count


def test_marathon_volumes_with_similar_names_stay_apart() -> None:
    def defined(path: str, volume: dict[str, object]) -> dict[str, object]:
        return {"id": path, "container": {"docker": {"image": "busybox"}, "volumes": [volume]}}

    found = volumes(
        defined("/db", {"containerPath": "old-data", "persistent": {"size": 1}}),
        defined("/db/old", {"containerPath": "data", "persistent": {"size": 1}}),
        defined("/a", {"containerPath": "/v", "external": {"name": "v.1"}}),
        defined("/b", {"containerPath": "/v", "external": {"name": "v-1"}}),
    )
    assert len(set(found)) == 4


@pytest.mark.parametrize(("outer", "inner"), [("", "html"), ("x", "x/y"), ("x", "xy")])
def test_a_subpath_that_another_mount_contains_gets_a_step(outer: str, inner: str) -> None:
    _, stack = imported(with_claim("a", "data", inner), with_claim("b", "data", outer))
    steps = [step for step in stack.steps if "volume.subpath" in step]
    assert len(steps) == (inner != "xy")


def exposed(space: str, workload: str, name: str) -> list[dict[str, Any]]:
    return within(space, app(workload), service(name, 80, 80, selector={"app": workload}))


def test_a_name_of_two_namespaces_does_not_lead_to_both() -> None:
    found, stack = imported(exposed("live", "a", "db"), exposed("test", "b", "db"))
    assert [one["networks"]["default"]["aliases"][0] for one in found.values()] == [
        "db.live",
        "db.test",
    ]
    (step,) = stack.steps
    assert step.startswith("Point clients of db at db.live or db.test")


def test_a_workload_that_has_the_name_of_another_namespace_s_service_gets_a_step() -> None:
    _, stack = imported(exposed("live", "a", "db"), within("test", app("db")))
    assert stack.steps == ["Rename the service db: clients mean a by that name."]


def database() -> dict[str, Any]:
    one = app("db", {"volumeMounts": [{"name": "data", "mountPath": "/data"}]})
    one["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}}]
    return one | {"kind": "StatefulSet"}


@pytest.mark.parametrize(
    "selector",
    [
        {"statefulset.kubernetes.io/pod-name": "db-1"},
        {"statefulset.kubernetes.io/pod-name": "db-1", "app": "db"},
        {"apps.kubernetes.io/pod-index": "1", "app": "db"},
    ],
)
def test_a_service_of_one_pod_gets_a_step(selector: dict[str, str]) -> None:
    (step,) = imported(database(), service("primary", 80, 80, selector=selector))[1].steps
    assert "primary at db-1" in step
    assert "port of the container" in step


def test_the_claim_of_a_stateful_set_gets_a_step() -> None:
    (step,) = imported(database(), with_claim("backup", "data-db-1"))[1].steps
    assert "data-db-1 of backup starts empty" in step
    assert "the volume data of slot 2 of db" in step
    assert not imported(database(), with_claim("backup", "data-db-x"))[1].steps
