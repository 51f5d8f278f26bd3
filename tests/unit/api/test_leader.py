"""Requests to a follower: forwarded, asked again, answered once."""

import asyncio

import msgspec
import pytest

from swarmd.api.leader import LEADERLESS_S
from swarmd.errors import (
    ErrorCode,
    NoLeaderError,
    NotFoundError,
    NotPermittedError,
    OutcomeUnknownError,
    PreconditionError,
    UnavailableError,
)
from swarmd.model.assignment import LogBatch, LogMessage
from swarmd.model.ids import RequestID
from swarmd.store.tables import RESULTS_KEPT
from tests.unit.api.fake_cluster import Api, FakeCluster, request, service
from tests.unit.api.streams import body_of, frames
from tests.virtual import in_virtual_time


@pytest.fixture
async def follower(api: Api) -> Api:
    """A manager that does not lead; `api` is the leader's."""
    cluster = FakeCluster(first_token=1000)
    cluster.said = api.cluster.said
    cluster.leads = False
    cluster.leader = api.nouns
    return Api(cluster)


async def test_a_write_is_carried_out_by_the_leader_and_then_seen_here(
    api: Api, follower: Api
) -> None:
    identity = await follower.create(service())
    assert api.cluster.tables.service(identity) is not None
    assert follower.cluster.waited == [api.cluster.tables.index]


async def test_a_read_is_the_leader_s_and_waits_for_nothing(api: Api, follower: Api) -> None:
    await api.create(service())
    assert await follower.get("service_list") == await api.get("service_list")
    assert follower.cluster.waited == []


async def test_a_read_draws_no_request_id(api: Api) -> None:
    before = api.cluster.token(1)[0]
    await api.get("service_list")
    assert api.cluster.token(1)[0] == before + 1


async def test_a_plan_is_the_leader_s_and_is_no_write(api: Api, follower: Api) -> None:
    create = {"Method": "POST", "Path": "/services/create", "Body": service()}
    asked = {"Requests": [create]}
    here = await api.ask("plan", body=asked)
    there = await follower.ask("plan", body=asked)
    assert (there.status, there.body) == (200, here.body)


async def test_a_refusal_is_the_leader_s_too(api: Api, follower: Api) -> None:
    await api.create(service())
    assert await follower.refused("service_create", body=service()) == await api.refused(
        "service_create", body=service()
    )
    assert await follower.refused("node_inspect", id="x") == (404, "node x not found")


async def test_refusals_keep_their_class_for_prune(api: Api, follower: Api) -> None:
    """It goes on past networks that are in use."""
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}
    await api.create(service(EndpointSpec=ports))
    with pytest.raises(PreconditionError):
        await follower.nouns.networks.remove("ingressid", request())
    with pytest.raises(NotFoundError):
        await follower.nouns.networks.remove("nope", request())


async def test_what_an_handler_reads_travels_with_the_request(api: Api, follower: Api) -> None:
    identity = await follower.create(service(), headers={"x-registry-auth": "YQ=="})
    found = api.cluster.tables.service(identity)
    assert found is not None
    assert found.registry_auth == "YQ=="


async def test_a_long_answer_comes_in_pieces(api: Api, follower: Api) -> None:
    env = [f"A{i}={'x' * 1000}" for i in range(400)]
    await api.create(service(TaskTemplate={"ContainerSpec": {"Image": "x", "Env": env}}))
    answer = await follower.ask("service_list")
    assert isinstance(answer.body, bytes)
    assert len(answer.body) > 400_000
    assert msgspec.json.decode(answer.body)[0]["Spec"]["Name"] == "web"


async def test_logs_flow_through_a_follower(api: Api, follower: Api) -> None:
    await api.create(service(replicas=1))
    await api.cluster.settle()
    (task,) = api.cluster.tables.tasks()
    message = LogMessage(task_id=task.id, stream=2, timestamp=1, data=b"hello\n")
    api.cluster.batches = [LogBatch(subscription_id="s", messages=(message,), ended=(task.id,))]
    answer = await follower.ask("service_logs", id="web", query={"stderr": "1"})
    assert not isinstance(answer.body, bytes)
    assert frames(await body_of(answer)) == [(2, b"hello\n")]


@pytest.mark.parametrize(
    "failure",
    [NoLeaderError(), UnavailableError("no answer"), OutcomeUnknownError("no answer")],
)
async def test_an_answer_that_was_lost_is_asked_for_again(
    api: Api, follower: Api, failure: Exception
) -> None:
    """The leader died after it had committed; its successor knows the request."""
    follower.cluster.failures = [failure]
    await follower.create(service())
    assert len(api.cluster.tables.services()) == 1


@pytest.mark.parametrize(
    ("before", "words"),
    [
        ([], "not a swarm manager any more"),
        ([OutcomeUnknownError("lost")], "may have been carried out"),
    ],
)
async def test_a_manager_that_was_demoted_while_it_was_cut_off_says_so(
    follower: Api, before: list[Exception], words: str
) -> None:
    refusal = NotPermittedError("node n2 is a worker now: it may not call api.forward")
    refusal.code = ErrorCode.NODE_DEMOTED
    follower.cluster.failures = [*before, refusal]
    status, message = await follower.refused("service_create", body=service())
    assert status == 503
    assert words in message


async def test_a_leader_that_loses_office_meanwhile_asks_its_successor(api: Api) -> None:
    api.cluster.failures = [NoLeaderError()]
    await api.create(service())
    assert len(api.cluster.tables.services()) == 1


async def test_a_retry_after_an_unknown_outcome_is_not_a_second_write(
    api: Api, follower: Api
) -> None:
    """The leader carries it out and the connection breaks: it gets the same request once more."""
    follower.cluster.lost_answers = 1
    identity = await follower.create(service())
    assert list(api.cluster.tables.services()) == [identity]
    assert follower.cluster.waited == [api.cluster.tables.index]


@in_virtual_time
async def test_without_a_leader_the_client_hears_it_after_ten_seconds() -> None:
    """Too few managers are online."""
    cluster = FakeCluster()
    await cluster.found()
    cluster.leads = False
    loop = asyncio.get_running_loop()
    began = loop.time()
    status, message = await Api(cluster).refused("service_list")
    assert status == 500
    assert "The swarm does not have a leader." in message
    assert LEADERLESS_S <= loop.time() - began < LEADERLESS_S + 1


@in_virtual_time
async def test_a_write_that_was_lost_may_have_been_carried_out_whatever_came_after() -> None:
    cluster = FakeCluster()
    await cluster.found()
    cluster.failures = [OutcomeUnknownError("the member has stopped")]
    cluster.leads = False
    status, message = await Api(cluster).refused("service_create", body=service())
    assert status == 503
    assert "it may have been carried out" in message
    assert "check the result before you try again" in message


@in_virtual_time
async def test_a_plan_that_was_lost_leaves_nothing_in_doubt() -> None:
    cluster = FakeCluster()
    await cluster.found()
    cluster.failures = [OutcomeUnknownError("the member has stopped")]
    cluster.leads = False
    _, message = await Api(cluster).refused("plan", body={"Requests": []})
    assert "The swarm does not have a leader." in message


@pytest.mark.parametrize("noun", ["service", "secret", "config"])
async def test_a_name_of_a_request_that_was_forgotten_replaces_nothing(api: Api, noun: str) -> None:
    """The client numbers its requests from 1 each day, and ids follow from these numbers."""
    named = {"x-swarmd-request-id": "1"}

    def body(name: str) -> dict[str, object]:
        return service(name) if noun == "service" else {"Name": name, "Data": "YQ=="}

    assert (await api.ask(f"{noun}_create", body=body("old"), headers=named)).status == 201
    for number in range(RESULTS_KEPT):
        api.cluster.tables.remember(RequestID(f"later {number}"), api.cluster.tables.index)
    status, said = await api.refused(f"{noun}_create", body=body("new"), headers=named)
    assert status == 400
    assert "the id of this request was used before" in said
    assert (await api.get(f"{noun}_inspect", "old"))["Spec"]["Name"] == "old"
