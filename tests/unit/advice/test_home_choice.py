"""The leader chooses a project's homes."""

import asyncio

import pytest

from swarmd.client.http import Client
from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.volumes.report import VolumeReports
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site
from tests.unit.advice.helpers.projects import UP, write_project

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _form(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    first, second, third = site.world.machines
    site.join(second, first, "manager")
    site.join(third, first, "worker")


def hide_labels(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client sees no label in its list of nodes."""
    list_objects = Client.list

    def list_without_labels(client: Client, path: str, *args: object) -> list:
        found = list_objects(client, path, *args)
        if path == "/nodes":
            for node in found:
                node["Spec"]["Labels"] = {}
        return found

    monkeypatch.setattr(Client, "list", list_without_labels)


def test_a_renamed_service_finds_its_moved_data(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_labels(monkeypatch)
    first, follower, third = site.world.machines
    follower.engine.volume("data", {})
    follower.engine.directories[DATA] += (ROW,)
    write_project(db={"volumes": ["data:/d"]})
    site.user.ok(follower, UP)
    site.user.ok(first, "swarmd volume move blog_db.1 h3")
    site.user.ok(follower, "swarmd down")
    write_project(store={"volumes": ["data:/d"]})
    assert "store stays on h3" in site.user.run(follower, f"{UP} --dry-run").out
    site.user.ok(follower, UP)
    site.check(first, managers=2)
    assert site.find_hosts() == [third]

    site.user.ok(follower, "swarmd down --volumes")
    labels = {label for node in first.daemon.view().nodes().values() for label in node.spec.labels}
    assert labels.isdisjoint({home_label("blog_store", 1), "swarmd.old-copy.data"})


def test_a_node_that_hangs_is_named_before_the_request_is_given_up(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, follower, third = site.world.machines
    list_volumes = VolumeReports._list_node_volumes

    async def list_slowly(reports: VolumeReports, node: Node, **options: bool) -> object:
        await asyncio.sleep(600 if node.id == third.node_id else 0)
        return await list_volumes(reports, node, **options)

    monkeypatch.setattr(VolumeReports, "_list_node_volumes", list_slowly)
    write_project(db={"volumes": ["data:/d"]})
    refusal = site.user.refused(follower, UP)
    assert "h3 may have volume data, and gave no list (it did not answer in time)" in refusal
    (command,) = find_commands(refusal)
    assert "--ignore-node h3" in command
    site.user.ok(follower, command)
