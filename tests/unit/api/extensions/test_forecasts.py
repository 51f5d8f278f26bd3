"""What whatif and rebalance say beside the places of tasks."""

from swarmd.store.entry import PutNode
from tests.unit.api.fake_cluster import Api, manager, service


async def test_whatif_warns_of_a_lost_quorum(api: Api) -> None:
    await api.cluster.commit(*(PutNode(record=manager(name)) for name in ("n2", "n3", "n4")))
    assert (await api.get("whatif", down="n2", drain="n3"))["Warnings"] == []
    (warning,) = (await api.get("whatif", down="n2,n3"))["Warnings"]
    assert "lose its quorum, with 2 of 4 managers up" in warning


async def test_whatif_warns_of_data_that_stays_behind(api: Api) -> None:
    spec = service("db", 1) | {"Labels": {"swarmd.sticky": "no"}}
    mount = {"Type": "volume", "Source": "data", "Target": "/data"}
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [mount]
    await api.create(spec)
    await api.cluster.settle()
    found = await api.get("whatif", drain="n1", add="n1")
    assert found["Warnings"] == ["db would move without its data in /data."]


async def test_pending_tasks_are_no_moves_of_a_rebalancing(api: Api) -> None:
    spec = service()
    spec["TaskTemplate"]["Placement"] = {"Constraints": ["node.labels.disk==ssd"]}
    await api.create(spec)
    await api.cluster.settle()
    assert (await api.get("rebalance"))["Services"] == []


async def test_a_skipped_service_has_no_moves_although_its_tasks_are_starting(api: Api) -> None:
    await api.create(service(Labels={"swarmd.sticky": "yes"}))
    found = await api.get("rebalance")
    assert (found["Services"], list(found["Skipped"])) == ([], ["web"])
