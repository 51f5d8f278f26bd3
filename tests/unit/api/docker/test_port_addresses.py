"""What the leader makes of the addresses of published ports."""

import re

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.dispatcher.control.allocate import allocate_ports
from swarmd.dispatcher.feed.build import service_parts
from swarmd.explain.fields import of_spec
from swarmd.store.entry import PutService, PutSpec
from tests.unit.api.fake_cluster import Api, service

LABEL = "swarmd.publish-on"
DB = {"PublishedPort": 5432, "TargetPort": 5433}
WEB = {"TargetPort": 80}


def body(label, *ports):
    return service(Labels={LABEL: label} if label else {}, EndpointSpec={"Ports": ports})


async def update(api: Api, label, *ports):
    query = {"version": api.cluster.view().index}
    answer = await api.ask("service_update", id="web", body=body(label, *ports), query=query)
    return msgspec.json.decode(answer.body)


async def allocated(api: Api, label, *ports):
    await api.create(body(label, *ports))
    view = api.cluster.view()
    web = view.service_named("web")
    web = replace(web, ports=allocate_ports(view, web, view.spec(web)))
    await api.cluster.commit(PutService(record=web))


def sent(api: Api):
    """The ports that every node publishes, and those that only newer nodes see."""
    view = api.cluster.view()
    (part,) = service_parts(view, view.service_named("web"))
    limited = {port.target_port: port.addresses for port in part.limited_ports}
    return [port.target_port for port in part.ports], limited


async def test_ports_with_an_address_are_sent_apart(api: Api):
    await allocated(api, "[::1]::80,10.0.0.0/8::80", DB, WEB)
    assert sent(api) == ([5433], {80: ("10.0.0.0/8", "::1")})
    found = msgspec.json.decode((await api.ask("service_inspect", id="web")).body)
    assert [p.get("HostIPs") for p in found["Endpoint"]["Ports"]] == [None, ["10.0.0.0/8", "::1"]]


async def test_a_removed_port_is_not_open_until_the_next_allocation(api: Api):
    await allocated(api, "127.0.0.1:5432", DB, WEB)
    assert await update(api, "", WEB) == {"Warnings": None}
    assert sent(api) == ([80], {})


async def test_dockers_command_may_remove_a_port_and_keep_the_label(api: Api):
    await allocated(api, "127.0.0.1:5432", DB, WEB)
    assert await update(api, "127.0.0.1:5432", WEB) == {"Warnings": None}


def read_label(api: Api):
    view = api.cluster.view()
    return view.spec(view.service_named("web")).labels.get(LABEL)


MOVED = {**DB, "PublishedPort": 6000}


@pytest.mark.parametrize(
    ("before", "after", "kept"),
    [
        ([DB], [DB], "127.0.0.1:5432"),
        ([DB], [MOVED], "127.0.0.1:6000"),
        ([DB], [DB, MOVED], "127.0.0.1:5432,127.0.0.1:6000"),
        ([DB], [{**DB, "TargetPort": 1}], "127.0.0.1:5432"),
        ([DB], [{**DB, "PublishMode": "host"}], "127.0.0.1:5432"),
        ([DB], [{"TargetPort": 5433}], "127.0.0.1::5433"),
        ([DB], [DB, WEB], "127.0.0.1:5432"),
        ([DB, MOVED], [DB, MOVED], "127.0.0.1:5432"),
    ],
)
async def test_an_update_keeps_the_addresses_that_it_omits(api: Api, before, after, kept):
    await allocated(api, "127.0.0.1:5432", *before)
    (warning,) = (await update(api, "", *after))["Warnings"]
    assert "answers only on 127.0.0.1" in warning
    assert read_label(api) == kept


async def test_the_value_that_the_warning_names_opens_the_port_and_is_not_stored(api: Api):
    await allocated(api, "127.0.0.1:5432", DB)
    (warning,) = (await update(api, "", DB))["Warnings"]
    value = re.search(f'`{LABEL}: "(.*?)"`', warning)[1]
    (warning,) = (await update(api, value, DB))["Warnings"]
    assert "is now open on all addresses" in warning
    assert read_label(api) is None
    assert await update(api, value, DB) == {"Warnings": None}


@pytest.mark.parametrize(
    ("label", "words"),
    [
        ("127.0.0.1:5433", "names port 5433/tcp, which the service does not publish"),
        ("127.0.0.1:5432/udp", "names port 5432/udp"),
        ("127.0.0.1", "is not one address and a published port"),
        ("127.0.0.1:5432-70000", "is not one address and a published port"),
        ("localhost:5432", "invalid IP address"),
        (",".join(f"10.0.0.{n}:5432" for n in range(33)), "use prefixes"),
        ("127.0.0.1:1-65535," * 900, "use prefixes"),
    ],
    ids=lambda text: text[:24],
)
async def test_a_label_that_would_leave_the_port_open_is_refused(api: Api, label, words):
    assert words in (await api.refused("service_create", body=body(label, DB)))[1]


async def test_an_invalid_label_of_an_older_leader_keeps_all_ports_on_the_loopback(api: Api):
    await allocated(api, "", DB)
    view = api.cluster.view()
    (stored,) = view.specs_of(view.service_named("web").id).values()
    spec = replace(stored.spec, labels={LABEL: "localhost"})
    await api.cluster.commit(PutSpec(record=replace(stored, spec=spec)))
    assert sent(api) == ([], {5433: ("127.0.0.1",)})


async def test_a_plan_shows_the_address_before_the_port(api: Api):
    await allocated(api, "127.0.0.1:5432,[::1]::80", DB, WEB)
    view = api.cluster.view()
    fields = of_spec(view, view.spec(view.service_named("web")))
    ports = [item for name, item in fields if name == "ports"]
    assert ports == ["127.0.0.1:5432:5433/tcp", "[::1]::80/tcp"]


async def test_a_chosen_number_stays_beside_other_ports_to_the_same_target(api: Api):
    await allocated(api, "", WEB, WEB, {**WEB, "PublishedPort": 8080})
    view = api.cluster.view()
    web = view.service_named("web")
    assert [port.published_port for port in web.ports] == [30000, 30001, 8080]
    assert allocate_ports(view, web, view.spec(web)) == web.ports


@pytest.mark.parametrize("network", ["host", "bridge"])
async def test_an_address_that_the_engine_discards_is_warned_about(api: Api, network):
    spec = body("127.0.0.1:5432", {**DB, "PublishMode": "host"})
    spec["TaskTemplate"]["Networks"] = [{"Target": network}]
    answer = msgspec.json.decode((await api.ask("service_create", body=spec)).body)
    is_warned = "5432/tcp has no effect" in str(answer["Warnings"])
    assert is_warned == ("network host" in str(answer["Warnings"])) == (network == "host")
