"""The helpers of `test_swarm` that other tests use too."""

from typing import Any

from tests.unit.api.fake_cluster import Api


async def inspected(api: Api) -> dict[str, Any]:
    found = await api.get("swarm_inspect")
    assert isinstance(found, dict)
    return found


async def update(api: Api, spec: object, **flags: object) -> None:
    query = {"version": str(api.cluster.tables.index), **flags}
    answer = await api.ask("swarm_update", body=spec, query=query)
    assert answer.status == 200, answer
