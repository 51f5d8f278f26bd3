"""The API refuses a spec beyond the limits, but lets a client get rid of a stored one."""

import pytest

from tests.unit.api.fake_cluster import Api, service

TOO_MANY = {f"label{number}": "" for number in range(3000)} | {"swarmd.prefer": "ab==c;" * 300}


@pytest.mark.parametrize("item", [b"{},", b"[],", b"0,"])
async def test_a_huge_body_is_refused_before_it_is_decoded(api: Api, item: bytes) -> None:
    status, message = await api.refused("service_create", body=b"[" + item * 300_000)
    assert status == 400
    assert "more than 4 MiB or 250000 brackets and commas" in message


@pytest.mark.parametrize(
    ("labels", "query"),
    [({}, {}), (TOO_MANY, {"rollback": "previous"})],
    ids=["update", "rollback"],
)
async def test_a_stored_spec_beyond_the_limits_is_readable_and_can_be_left(
    api: Api, monkeypatch: pytest.MonkeyPatch, labels: dict[str, str], query: dict[str, str]
) -> None:
    web = await api.create(service())

    async def update(labels: dict[str, str], **query: str) -> int:
        query["version"] = (await api.get("service_inspect", web))["Version"]["Index"]
        body = service(Labels=labels)
        return (await api.ask("service_update", id=web, body=body, query=query)).status

    assert await update(TOO_MANY) == 400
    with monkeypatch.context() as older:
        older.setattr("swarmd.model.validation.validate.size_problem", lambda *_: "")
        older.setattr("swarmd.model.scheduling.constraints.placement_excess", lambda *_: "")
        assert await update(TOO_MANY) == 200
    await api.cluster.settle()
    assert (await api.get("service_inspect", web))["Spec"]["Labels"] == TOO_MANY
    assert await update(labels, **query) == 200
    assert "swarmd.prefer" not in (await api.get("service_inspect", web))["Spec"]["Labels"]
