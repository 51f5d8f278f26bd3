"""The planner decides from facts in memory, without a daemon."""

import base64
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import cast

import msgspec
import pytest

from swarmd.compose import api
from swarmd.deploy.answers import Verdict
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner._sequence import list_steps, plan_commit
from swarmd.deploy.planner._steps import SetHome, Step
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.plan import Plan, plan_project
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.deploy.wording import word_plan
from swarmd.errors import SwarmError
from swarmd.model.deployment.project import DOMAIN_NAME
from swarmd.model.settings import DEPENDS_ON, DEPENDS_ON_OPTIONAL
from tests.unit.deploy.helpers.known import DATA, Known

DB = "db: {image: db, volumes: [data:/data]}"
WEB = "web: {image: web}"
WRITER: api.Writer = {
    "Name": "old",
    "Project": "s",
    "IsRunning": True,
    "Sources": ["s_data"],
    "AnonymousTargets": [],
    "Command": "docker stop old",
}


def plan(
    known: Known, *services: str, request: Request | None = None, key: str = "swordfish"
) -> Plan:
    text = f"services: {{{', '.join(services)}}}\nvolumes: {{data: }}"
    text += "\nsecrets: {key: {environment: KEY}}"
    project = Project(
        name="s", folder=Path("/nowhere"), texts={"c.yml": text}, variables={"KEY": key}
    )
    return plan_project(cast("Facts", known), project, request or Request(), lambda _: None)


def deployed(*services: str) -> Known:
    return Known(services=plan(Known(), *services).specs.services)


@pytest.mark.parametrize(
    ("known", "service", "line"),
    [
        (Known(), DB, "db stays on one node, with s_data"),
        (Known(), DB, "db starts empty at /data (volume s_data)"),
        (Known(volumes={"Volumes": [DATA]}), DB, "db stays on n2, with s_data"),
        (
            Known(image={"Hostname": "n1", "ImageID": "i"}),
            WEB,
            "web runs the web:latest that n1 has",
        ),
        (
            Known(image={"Hostname": "n1", "ImageID": "i", "Volumes": ["/cache"]}),
            WEB,
            "web stays on one node, with s_at.web.cache",
        ),
    ],
)
def test_the_plan_follows_from_the_facts(known: Known, service: str, line: str) -> None:
    assert line in list(plan(known, service).describe())


@pytest.mark.parametrize(
    ("volumes", "refusal"),
    [
        ({"Volumes": [DATA, {**DATA, "NodeID": "n1"}]}, "n1 and n2 each have a volume s_data"),
        ({"Missing": [{"NodeID": "n2", "Hostname": "n2", "Error": "down"}]}, "--ignore-node n2"),
        ({"Volumes": [DATA], "Writers": {"n2": [WRITER]}}, "`docker stop old` on n2"),
    ],
)
def test_data_in_doubt_is_refused(volumes: api.VolumeList, refusal: str) -> None:
    with pytest.raises(SwarmError, match=refusal):
        plan(Known(volumes=volumes), DB)


@pytest.mark.parametrize(
    ("pull", "lookups"),
    [
        ("", {"s_web": "web:latest@sha256:1"}),
        ("always", {"s_web": "web:latest"}),
        ("never", {}),
    ],
)
def test_a_tag_stands_for_what_the_policy_says(pull: str, lookups: Mapping[str, str]) -> None:
    known = Known(image={"Hostname": "n1", "ImageID": "i", "Digests": ["sha256:1"]})
    assert plan(known, WEB, request=Request(pull=pull)).list_lookups() == lookups


def test_only_a_later_deployment_is_atomic() -> None:
    assert plan(Known(), WEB).rollout.terms == ()
    assert plan(deployed(WEB), WEB).rollout.terms == ("atomic", "guarded")


def test_a_server_that_has_stopped_is_started_again() -> None:
    verdict = Verdict(ID="id", Name="s_web", Text="stopped", StoppedSlots=1)
    assert plan(deployed(WEB), WEB).tasks.list_started() == []
    assert plan(replace(deployed(WEB), verdicts=[verdict]), WEB).tasks.list_started() == ["id"]


def test_the_data_of_an_orphan_is_at_risk_only_if_that_is_removed() -> None:
    known = deployed(DB, WEB)
    assert list(plan(known, WEB).list_risks()) == []
    (risk,) = plan(known, WEB, request=Request(remove_orphans=True)).list_risks()
    assert "volume s_data of s_db" in risk
    assert "stays behind" in risk


def test_the_steps_of_a_plan_are_data() -> None:
    verdict = Verdict(ID="id", Name="s_web", Text="stopped", StoppedSlots=1)
    known = replace(deployed(WEB), volumes={"Volumes": [DATA]}, verdicts=[verdict])
    steps = list_steps(plan(known, DB, WEB))
    pull, commit = msgspec.to_builtins(steps)
    assert (pull["step"], pull["constraints"]) == ("PullImage", ("node.id==n2",))
    assert [write["step"] for write in commit["writes"]] == ["SetHome", "WriteSpecs", "StartServer"]
    assert msgspec.json.decode(msgspec.json.encode(steps), type=tuple[Step, ...]) == steps
    assert list_steps(plan(known, DB, WEB)) == steps
    assert list_steps(plan(known, DB, "web: {image: web, command: serve}")) != steps


def test_the_steps_tell_nothing_of_a_secret() -> None:
    service = "web: {image: web, secrets: [key]}"
    made = plan(Known(), service)
    assert base64.b64decode(made.specs.secrets.specs["s_key"]["Data"]) == b"swordfish"
    assert list_steps(made) == list_steps(plan(Known(), service, key="another"))


def test_the_home_follows_the_data() -> None:
    home, _ = plan_commit(plan(Known(volumes={"Volumes": [DATA]}), DB)).writes
    assert home == SetHome(
        service="s_db", slot=1, node_id="n2", hostname="n2", former_ids=(), volumes=("s_data",)
    )


def test_showing_a_plan_does_not_change_it() -> None:
    order = "deploy: {replicas: 2, update_config: {order: start-first}}"
    known = Known(image={"Hostname": "n1", "ImageID": "i", "Volumes": ["/cache"]})
    made = plan(known, DB, f"web: {{image: web, {order}}}")
    lines = list(made.describe())
    (warning,) = made.list_warnings()
    assert "db starts empty at /data (volume s_data)" in lines
    assert (list(made.describe()), list(made.list_warnings())) == (lines, [warning])
    assert warning in made.keep_volume_warnings().list_kept_warnings()


def test_what_a_pulled_image_declares_makes_a_new_plan() -> None:
    left = {**DATA, "Name": "s_at.web.cache"}
    first = plan(Known(volumes={"Volumes": [left]}), DB, WEB)
    shown = []
    steps = list_steps(first)
    loaded = first.data.files.loaded
    messages = Messages(shown.append, shown.append)
    assert list_steps(first.plan_again(loaded, {"db": [], "web": []}, messages)) == steps
    assert shown == []

    second = first.plan_again(loaded, {"web": ["/cache"]}, messages)
    assert shown == ["  web stays on n2, with s_at.web.cache"]
    home, _ = plan_commit(second).writes
    assert (home.service, home.node_id) == ("s_web", "n2")
    assert list_steps(first) == steps


@pytest.mark.parametrize(
    ("keys", "line"),
    [
        ("userns_mode: host", "keys without effect: userns_mode of a/b"),
        ("platform: linux/amd64, cgroup: host", "without effect: cgroup of a/b, platform of a/b"),
        ("depends_on: {web: {restart: true}}", "without effect: depends_on.web.restart of a/b"),
        ("network_mode: bridge", "the service joins the project's default network"),
    ],
)
def test_what_has_no_remedy_is_a_line_of_the_plan_and_no_warning(keys: str, line: str) -> None:
    made = plan(Known(), WEB, *(f"{name}: {{image: x, {keys}}}" for name in "ab"))
    worded = word_plan(made, made.list_warnings())
    assert worded.risks == []
    assert sum(shown.endswith(line) for shown in worded.lines) == 1
    assert "c.yml:1: services a, b: " in made.list_kept_warnings()[0]


@pytest.mark.parametrize(
    ("keys", "remedy"),
    [
        ("depends_on: [absent]", "enable its profile"),
        ("command: [$UNSET]", "default with :-"),
        ("uts: host", "write hostname: '{{.Node.Hostname}}'"),
    ],
)
def test_a_warning_ends_with_its_remedy(keys: str, remedy: str) -> None:
    (warning,) = plan(Known(), f"web: {{image: web, {keys}}}").list_warnings()
    assert warning.endswith(remedy)


OPTIONAL = "web: {image: web, depends_on: {db: {condition: service_healthy, required: false}}}"


@pytest.mark.parametrize(
    ("known", "services", "request_", "label", "warning"),
    [
        (Known(), [DB], Request(), "s_db:healthy", ""),
        (Known(), [DB], Request(names=["web"], with_dependencies=False), "s_db:healthy", ""),
        (Known(), ["db: {image: db, profiles: [off]}"], Request(), None, ""),
        (Known(), ["db: {image: db, depends_on: [web]}"], Request(), None, "dependency cycle"),
    ],
)
def test_an_optional_dependency_is_awaited_and_never_refused(
    known: Known, services: list[str], request_: Request, label: str | None, warning: str
) -> None:
    made = plan(known, OPTIONAL, *services, request=request_)
    labels = made.specs.services["s_web"]["Labels"]
    assert (labels.get(DEPENDS_ON_OPTIONAL), labels.get(DEPENDS_ON)) == (label, None)
    assert [warning in text for text in made.list_warnings()] == ([True] if warning else [])


GIB = 1 << 30
SIZES = {
    "n1": {"NanoCPUs": 2 * 10**9, "MemoryBytes": 8 * GIB},
    "n2": {"NanoCPUs": 4 * 10**9, "MemoryBytes": GIB},
}
UNEVEN = Known(sizes=SIZES)


def reserve(amounts: str, more: str = "") -> str:
    return f"deploy: {{resources: {{reservations: {{{amounts}}}}}, {more}}}"


@pytest.mark.parametrize(
    ("known", "keys", "kept", "warning"),
    [
        (UNEVEN, reserve("cpus: 4"), {"NanoCPUs": 4 * 10**9}, ""),
        (UNEVEN, reserve("cpus: 5"), None, r"cpus \(ignored\): .*more than 4 CPUs"),
        (UNEVEN, reserve("cpus: 3, memory: 2G"), {"MemoryBytes": 2 * GIB}, "more than 2 CPUs"),
        (UNEVEN, "mem_reservation: 9G", None, r"mem_reservation \(ignored\): no node"),
        (
            UNEVEN,
            reserve("cpus: 3", "placement: {constraints: [node.hostname==n1]}"),
            None,
            "2 CPUs",
        ),
        (
            replace(UNEVEN, volumes={"Volumes": [DATA]}),
            "mem_reservation: 2G, volumes: [data:/data]",
            None,
            "more than 1GiB of memory",
        ),
        (Known(sizes={"n1": SIZES["n1"]}), reserve("cpus: 5"), {"NanoCPUs": 5 * 10**9}, ""),
    ],
)
def test_only_a_reservation_that_could_never_fit_is_left_out(
    known: Known, keys: str, kept: object, warning: str
) -> None:
    made = plan(known, f"db: {{image: db, {keys}}}")
    assert made.specs.services["s_db"]["TaskTemplate"]["Resources"].get("Reservations") == kept
    matches = [bool(re.search(warning, text)) for text in made.list_warnings()]
    assert matches == ([True] if warning else [])


@pytest.mark.parametrize(
    ("known", "keys", "label", "warning"),
    [
        (Known(), "domainname: example.com", "example.com", ""),
        (Known(), "domainname: ''", None, ""),
        (Known(), "domainname: not one", None, "write a domain"),
        (Known(), "domainname: a.test, network_mode: 'service:db'", None, "set it there"),
    ],
)
def test_a_domain_name_is_a_label_or_a_warning(
    known: Known, keys: str, label: str | None, warning: str
) -> None:
    made = plan(known, "db: {image: db}", f"web: {{image: web, {keys}}}")
    assert made.specs.services["s_web"]["Labels"].get(DOMAIN_NAME) == label
    assert [warning in text for text in made.list_warnings()] == ([True] if warning else [])


def with_another_image(service: str, former_path: str, path: str) -> Known:
    """The service has data in its image's `VOLUME`, which the nodes' image now has elsewhere."""
    former = Known(image={"Hostname": "n1", "ImageID": "i", "Volumes": [former_path]})
    volume = "s_at.db" + former_path.replace("/", ".")
    return Known(
        services=plan(former, service).specs.services,
        volumes={"Volumes": [DATA, {**DATA, "Name": volume}]},
        image={"Hostname": "n1", "ImageID": "j", "Volumes": [path]},
    )


def test_an_image_that_has_moved_its_volume_is_refused() -> None:
    with pytest.raises(SwarmError, match=r"s_at\.db\.old at /old, .* VOLUME at /new"):
        plan(with_another_image(DB, "/old", "/new"), DB)


def test_a_volume_stays_inside_the_mount_at_which_the_image_now_has_its_volume() -> None:
    spec = plan(with_another_image(DB, "/data/db", "/data"), DB).specs.services["s_db"]
    mounts = spec["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert {mount["Target"] for mount in mounts} == {"/data", "/data/db"}
