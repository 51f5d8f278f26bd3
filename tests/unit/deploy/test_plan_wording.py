"""The plan says each thing once, in the file's names, and with a remedy that works."""

import re
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from swarmd.compose import ComposeError
from swarmd.compose.project.hosts import warn_of_host_use
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.plan import Plan, plan_project
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.deploy.wording import FileNames, word_plan
from tests.unit.deploy.helpers.known import DATA, Known

PROC = "volumes: ['/proc:/host/proc:ro']"
GATEWAY = "extra_hosts: ['host.docker.internal:host-gateway']"
PINNED = "deploy: {placement: {constraints: [node.hostname==n1]}}"
WITH_DATA = "volumes: ['/proc:/host/proc:ro', 'data:/data']"


def plan(known=None, top="volumes: {data: }", node=None, **services) -> Plan:
    lines = [f"  {name}: {{image: a, {keys}}}" for name, keys in services.items()]
    text = "\n".join(["services:", *lines, top])
    project = Project(name="s", folder=Path("/nowhere"), texts={"c.yml": text}, variables={})
    facts = cast("Facts", known or Known())
    return plan_project(facts, project, Request(node=node), lambda _: None)


def list_host_warnings(made: Plan) -> list[str]:
    return [text for text in word_plan(made, made.list_warnings()).risks if "their host" in text]


def test_one_warning_names_all_that_use_their_host_and_its_remedies_end_it() -> None:
    (warning,) = list_host_warnings(plan(api=GATEWAY, exporter=PROC, web=""))
    assert "api (host-gateway), exporter (/proc)" in warning
    assert "web" not in warning
    assert re.search(
        r"`node.hostname==NODE` .*deploy.placement.constraints .*api, exporter", warning
    )
    assert "give exporter `deploy.mode: global`" in warning
    for remedy in (PINNED, "deploy: {mode: global}"):
        assert not list_host_warnings(
            plan(api=f"{GATEWAY}, {PINNED}", exporter=f"{PROC}, {remedy}")
        )
    assert not list_host_warnings(plan(node="n1", api=GATEWAY, exporter=PROC))


@pytest.mark.parametrize(
    ("path", "count"),
    [
        *((path, 1) for path in ("/", "/sys/", "/var/lib/docker/containers", "/var/log")),
        *((path, 0) for path in ("/etc/localtime", "/dev/net/tun", "/sys/fs/cgroup", "/system")),
    ],
)
def test_only_a_path_that_shows_the_host_counts(path: str, count: int) -> None:
    assert len(list_host_warnings(plan(a=f"volumes: ['{path}:/host:ro']"))) == count


def test_the_global_mode_is_offered_only_where_it_is_accepted() -> None:
    deployed = Known(services=plan(a=PROC).specs.services)
    for made in (
        plan(deployed, a=PROC),
        plan(a=WITH_DATA),
        plan(a=f"{PROC}, deploy: {{replicas: 2}}"),
    ):
        (warning,) = list_host_warnings(made)
        assert warning.endswith("constraints of a")


def test_a_service_is_placed_by_its_data_or_with_its_partner() -> None:
    assert not list_host_warnings(plan(Known(volumes={"Volumes": [DATA]}), a=WITH_DATA))
    follower = f"{PROC}, network_mode: 'service:b'"
    assert list_host_warnings(plan(a=follower, b=""))[0].endswith("constraints of a, b")
    assert not list_host_warnings(plan(a=follower, b=PINNED))


def test_one_refusal_names_all_fixed_addresses() -> None:
    both = "networks: {default: {ipv4_address: 10.0.0.2, ipv6_address: 'fd00::2'}}"
    with pytest.raises(ComposeError, match=r"wherever 10\.0\.0\.2 is used") as raised:
        plan(a=both, b="networks: {default: {ipv4_address: 10.0.0.3}}")
    assert str(raised.value).endswith("for fd00::2 of a (c.yml:2), 10.0.0.3 of b (c.yml:3)")


def test_a_shared_volume_starts_empty_once() -> None:
    made = plan(a="volumes: ['data:/a']", b="volumes: ['data:/b', '/own']")
    assert "starts empty: /a of a, /own of b" in word_plan(made, ()).lines


def test_a_name_that_the_file_gives_keeps_its_prefix() -> None:
    top = "volumes: {data: {name: s_rows}}\nnetworks: {default: {name: s_network}, back: }"
    made = plan(top=top, a="volumes: ['data:/a'], networks: [default, back]")
    names = FileNames.from_plan(made)
    assert [names.shorten(name) for name in made.specs.networks] == ["back", "s_network"]
    assert names.name_volume("s_rows") == "s_rows"
    assert "a stays on one node, with s_rows" in word_plan(made, ()).lines


def test_a_swarm_of_one_node_has_only_one_host_to_watch() -> None:
    made = plan(a=PROC)
    swarm = replace(made.data.swarm, nodes={"n1": made.data.swarm.nodes["n1"]})
    assert not list(warn_of_host_use(made.specs.services, (), swarm))
