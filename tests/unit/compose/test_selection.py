"""`swarmd up SERVICE...` deploys a part of a project, and leaves the rest alone."""

from pathlib import Path

import pytest

from swarmd.compose import Existing, stack_plan
from swarmd.deploy.planner.data import plan_data, unbuilt
from swarmd.deploy.project import Project
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.volumes import SHARED_HOME
from tests.unit.compose.helpers.project_data import planned, specs_of, swarm

SERVICES = {
    "web": "depends_on: {app: {}, cache: {required: false}}",
    "app": "links: [db], pid: 'service:tools'",
    "db": "",
    "cache": "",
    "tools": "",
    "shell": "profiles: [debug], depends_on: [trace]",
    "trace": "profiles: [debug]",
    "spy": "profiles: [debug]",
}


@pytest.mark.parametrize(
    ("asked", "deployed"),
    [
        ("", "app cache db tools web"),
        ("web", "app cache db tools web"),
        ("app cache", "app cache db tools"),
        ("db db", "db"),
        ("shell", "shell trace"),
    ],
)
def test_named_services_come_with_their_dependencies(
    asked: str, deployed: str, tmp_path: Path
) -> None:
    found = specs_of(planned(tmp_path, None, asked, **SERVICES))
    assert sorted(found) == [f"s_{name}" for name in deployed.split()]


def test_a_selection_that_could_not_run_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgumentError, match=r"no such service: wbe.*tools, trace, web"):
        planned(tmp_path, None, "wbe", **SERVICES)
    with pytest.raises(PreconditionError, match="web needs app, which is not deployed"):
        planned(tmp_path, None, "--no-deps web", **SERVICES)
    whole = specs_of(planned(tmp_path, None, "", **SERVICES))
    part = specs_of(planned(tmp_path, swarm(services=whole), "--no-deps web", **SERVICES))
    assert part == {"s_web": whole["s_web"]}


def test_a_service_needs_the_one_that_builds_its_image(tmp_path: Path) -> None:
    text = "services: {a: {image: x, build: .}, b: {image: x}}"
    project = Project(name="s", folder=tmp_path, texts={"c.yml": text}, variables={})
    loaded = unbuilt(project, project.load()[0], swarm())
    with pytest.raises(PreconditionError, match="b needs the image of a, which is not deployed"):
        plan_data(project, loaded, swarm(), ["b"])


def test_unselected_services_are_kept_with_their_networks_and_uploads(tmp_path: Path) -> None:
    (tmp_path / "b.conf").write_text("edited")
    plan = planned(tmp_path, None, "a", a="network_mode: none", b="volumes: ['./b.conf:/b:ro']")
    services = [{"ID": "b", "Spec": {"Name": "s_b", "Labels": {NAMESPACE_LABEL: "s"}}}]
    existing = Existing(services=services, networks=[], secrets=[], configs=[])
    steps = stack_plan(plan.specs(plan.files.loaded), existing, prune=True, resolve_image="never")
    assert [step.name for step in steps] == ["s_a"]
    assert not list(plan.lines())


def test_a_selection_keeps_the_data_and_the_node_of_the_whole_project(tmp_path: Path) -> None:
    pin = "deploy: {placement: {constraints: [node.hostname==n2]}}"
    services = {"a": f"volumes: [one:/d, two:/e], {pin}", "b": "volumes: ['one:/d:ro']"}
    first = planned(tmp_path, swarm("s_two@n2"), "b", **services)
    assert [(group.owner, group.node_id) for group in first.groups] == [("s_b", "n2")]
    part = specs_of(first)
    assert part["s_b"]["TaskTemplate"]["Placement"]["Constraints"] == ["node.hostname==n2"]
    there = swarm("s_two@n2", "b@n2", services=part)
    assert (
        specs_of(planned(tmp_path, there, "a", **services))["s_a"]["Labels"][SHARED_HOME] == "s_b"
    )
    assert specs_of(planned(tmp_path, there, "", **services))["s_b"] == part["s_b"]
