"""A host that is installed anew joins under its old name, so two nodes have that name."""

import json
import re

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.model.node import Role
from swarmd.model.node_names import choose_reference
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from tests import guide
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site
from tests.unit.advice.helpers.projects import UP, write_project

pytestmark = pytest.mark.slow


def reinstall(site: Site, machine, role: str = "worker") -> str:
    """Return the id of the former node."""
    former = machine.node_id
    site.lose(machine)
    machine.engine.containers.clear()
    machine.engine.volumes.clear()
    machine.engine.directories.clear()
    machine.host.disk.files.clear()
    site.start(machine)
    site.join(machine, site.swarm.first, role)
    site.user.wait(5)
    assert machine.node_id not in ("", former)
    return former


def read_specs(site: Site) -> dict:
    return {key: node.spec for key, node in site.swarm.first.daemon.view().nodes().items()}


def test_the_guide_spares_a_host_that_was_installed_anew(site: Site) -> None:
    first, second, _ = site.form(managers=3)
    site.back_up_volume()
    former = reinstall(site, second, "manager")
    site.user.ok(first, "swarmd volume restore --lost")
    assert site.find_hosts() == [second]

    steps = guide.find_steps(guide.read_sections("trouble")["A host has died"])
    removal = [command.replace("host3", "h2") for _, command, _ in steps if "host3" in command]
    assert len(removal) == 2
    specs = read_specs(site)
    for command in removal:
        text = site.user.refused(first, command)
        assert f"{former} is a manager that is down" in text
        assert f"{second.node_id} is a manager that is ready" in text
    assert read_specs(site) == specs

    site.user.follow(first, text)
    assert read_specs(site).keys() == specs.keys() - {former}
    assert site.find_hosts() == [second]
    site.check(first, managers=3)


@pytest.mark.parametrize(("role", "verbs"), [("worker", ["rm"]), ("manager", ["demote", "rm"])])
def test_status_advises_removing_the_former_node_of_a_host(
    site: Site, role: str, verbs: list[str]
) -> None:
    managers = 3 if role == "manager" else 1
    first, _, third = site.form(managers)
    former = reinstall(site, third, role)
    for verb in verbs:
        problems = json.loads(site.user.run(first, "swarmd status --json").out)
        (outage,) = (problem for problem in problems if problem["Title"] == "h3 is down")
        assert "Another node has its name" in outage["Verdict"]
        assert [step["Args"] for step in outage["Steps"]] == [["swarmd", "node", verb, former]]
        site.user.ok(first, f"swarmd node {verb} {former}")
        site.user.wait(5)
    assert json.loads(site.user.ok(first, "swarmd status --json")) == []
    assert third.node_id in read_specs(site)
    site.check(first, managers)


def test_nothing_is_taken_from_a_node_by_a_shared_name(site: Site) -> None:
    first, _, third = site.form(managers=1)
    former = reinstall(site, third)
    site.user.ok(first, "swarmd volume move db h3")
    site.user.ok(first, "swarmd volume move db h2")
    site.user.ok(first, "swarmd node update --label-add zone=a h3")
    specs = read_specs(site)
    for command in (
        "node rm h3",
        "node rm --force h3",
        "node rm --force --dry-run h3",
        "node demote h3",
        "node drain h3",
        "node drain --move-data h3",
        "node readmit h3",
        "node update --role worker h3",
        "node update --availability drain h3",
        "node update --availability pause h3",
        "node update --label-rm zone h3",
        "node update --label-add swarmd.old-copy.files=yes h3",
        "volume rm --old-copies --node h3",
        "volume rm --force --node h3 data",
    ):
        text = site.user.refused(first, f"swarmd {command}")
        assert find_commands(text) == [f"swarmd node rm {former}"], command

    # The docker CLI inspects a node by its name, and then updates it by its id.
    client = Client("unix:///simulated")
    spec = {"Role": "worker", "Availability": "drain"}
    for request in (
        lambda: client.get("/nodes/h3"),
        lambda: client.post("/nodes/h3/update", spec, {"version": "1"}),
        lambda: client.delete("/swarmd/volumes/data", {"node": "h3"}),
    ):
        with pytest.raises(ApiError, match=r"node h3 is ambiguous \(2 matches found\)"):
            request()
    assert read_specs(site) == specs
    assert ROW in third.engine.directories[DATA]


def test_a_shared_name_means_the_living_node_where_that_does_no_harm(site: Site) -> None:
    first, _, third = site.form(managers=1)
    former = reinstall(site, third)
    before = read_specs(site)[former]
    assert json.loads(site.user.ok(first, "swarmd node inspect h3"))[0]["ID"] == third.node_id
    site.user.ok(first, f"swarmd node update --availability pause {third.node_id}")
    for command in (
        "node update --availability active --label-add zone=a h3",
        "node promote h3",
        "whatif --drain h3",
        "volume move db h3",
    ):
        site.user.ok(first, f"swarmd {command}")
    assert "db.1" in site.user.ok(first, "swarmd node ps h3")
    spec = read_specs(site)[third.node_id]
    assert (spec.role, spec.labels["zone"]) == (Role.MANAGER, "a")
    assert read_specs(site)[former] == before
    assert site.find_hosts() == [third]


def test_advice_works_while_two_nodes_share_a_name(site: Site) -> None:
    first, _, third = site.form(managers=1)
    reinstall(site, third)
    site.user.ok(first, "swarmd volume move db h3")
    site.user.follow(first, site.user.ok(first, "swarmd volume move db h2"))
    assert DATA not in third.engine.directories

    site.user.ok(first, f"swarmd node update --label-add zone=a {third.node_id}")
    site.user.ok(first, f"swarmd node update --availability pause {third.node_id}")
    constraints = f"--constraint node.id=={third.node_id} --constraint node.labels.zone!=a"
    site.user.ok(first, f"swarmd service create -d --name web {constraints} busybox")
    site.user.wait(2)
    text = site.user.run(first, "swarmd service explain web").out
    site.user.follow(first, re.search("Try: .*", text)[0])
    site.user.wait_until(lambda: third in site.find_hosts())


def test_a_project_stays_deployable_on_a_host_that_was_installed_anew(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(site.folder)
    first, second, _ = site.world.machines
    site.join(second, first, "worker")
    write_project(web={})
    site.user.ok(first, f"{UP} --node h2")
    former = reinstall(site, second)
    write_project(web={"environment": {"RELEASE": "2"}})
    site.user.ok(first, UP)
    assert site.find_hosts() == [second]
    assert "give --node h2" in site.user.refused(first, f"{UP} --node {former}")


def test_to_ignore_a_dead_node_does_not_ignore_the_data_of_its_namesake(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(site.folder)
    first, second, _ = site.world.machines
    site.join(second, first, "worker")
    former = reinstall(site, second)
    write_project(db={"volumes": ["data:/d"]})
    assert f"--ignore-node {former}" in site.user.refused(first, UP)
    site.user.ok(first, f"{UP} --ignore-node h2")

    site.lose(second)
    write_project(db={"volumes": ["data:/d"]}, web={"volumes": ["files:/f"]})
    assert "may have volume files" in site.user.refused(first, f"{UP} --ignore-node h2")
    text = site.user.refused(first, f"{UP} --ignore-node {former}")
    assert f"--ignore-node {second.node_id}" in text


def test_a_folder_is_sent_to_the_right_one_of_two_living_namesakes(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cloned machines have one hostname."""
    monkeypatch.chdir(site.folder)
    first, second, third = site.world.machines
    for machine in (second, third):
        site.stop(machine)
        machine.engine.name = "clone"
        site.start(machine)
        site.join(machine, first, "worker")
    site.user.wait(5)
    assert "is ambiguous (2 matches found)" in site.user.refused(first, "swarmd node ps clone")
    (site.folder / "data").mkdir()
    (site.folder / "data" / "rows").write_text(ROW)
    deploy = {"placement": {"constraints": [f"node.id=={third.node_id}"]}}
    write_project(db={"volumes": ["./data:/d:rw"], "deploy": deploy})
    site.user.ok(first, UP)
    assert site.find_hosts() == [third]
    assert open_tree(third.engine, volume_path("blog_dir.data")).read("rows", 100).decode() == ROW
    assert not second.engine.volumes


@pytest.mark.parametrize(
    ("names", "word"),
    [
        ({"n1": "web", "n2": "db"}, "web"),
        ({"n1": "web", "n2": "web"}, "n1"),
        ({"n1": ""}, "n1"),
        ({"n1": "n2", "n2": "db"}, "n1"),
        ({"n1": "self"}, "n1"),
        ({"n1": "--force"}, "n1"),
    ],
)
def test_a_command_has_the_id_of_a_node_whose_name_could_mean_something_else(names, word) -> None:
    assert choose_reference("n1", names) == word
