"""Who sees which problems, and when a swarm takes receivers."""

import pytest

from swarmd.health.find import Found
from swarmd.health.problem import Problem, Topic
from swarmd.model.receiver import Severity
from tests.unit.api.access.parts import Client
from tests.unit.api.fake_cluster import Api

KINDS = {
    "node/n2": (Topic.NODE, "", ""),
    "disk/n1": (Topic.DISK, "", ""),
    "receiver/ops": (Topic.RECEIVER, "", ""),
    "service/bank": (Topic.REPLICAS, "bank", ""),
    "service/shop": (Topic.REPLICAS, "shop", "service/bank"),
    "stack/shop": (Topic.DEPLOYMENT, "shop", ""),
}


@pytest.fixture(autouse=True)
def _troubles(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    common = {"severity": Severity.CRITICAL, "title": "", "cause": "why", "command": ""}
    problems = {
        key: Problem(key=key, topic=topic, stack=stack, follows=follows, **common)
        for key, (topic, stack, follows) in KINDS.items()
    }

    async def found() -> Found:
        return Found(problems, frozenset(problems))

    monkeypatch.setattr(api.cluster, "problems", found)


async def test_a_limited_caller_sees_its_stacks_and_dead_nodes(root: Client) -> None:
    assert len(await root.ok("GET /swarmd/problems")) == len(KINDS)
    seen = await root.of("deploy").ok("GET /swarmd/problems")
    assert [(one["Key"], one["Follows"], one["Cause"]) for one in seen] == [
        ("node/n2", "", "why"),
        ("service/shop", "", "why"),
        ("stack/shop", "", "why"),
    ]


async def test_a_reader_sees_no_cause_that_may_quote_a_spec(root: Client) -> None:
    seen = await root.of("read").ok("GET /swarmd/problems")
    assert [one["Cause"] for one in seen] == ["why", "why", ""]
