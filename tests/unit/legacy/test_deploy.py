"""The parts of a project's plan still work with a client, as in versions 0.4.0 and 0.5.0."""

import tarfile

import pytest

from swarmd.client.http import Client
from swarmd.deploy import pipeline
from swarmd.deploy.messages import SILENT
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.model.deployment.rollout import PullPolicy
from tests.house.tree import ROOT
from tests.unit.advice.conftest import site  # noqa: F401 - a fixture
from tests.unit.advice.helpers.sources import HOST

pytestmark = pytest.mark.slow
FILE = "services: {web: {image: 'busybox:1', volumes: ['./site:/site:rw']}}"


@pytest.mark.parametrize("commit", ["2dc6703a", "a5a71a0e"])
def test_the_released_pipeline_deploys_with_the_current_parts(site, tmp_path, commit):  # noqa: F811
    released = {"__name__": __name__}
    with tarfile.open(ROOT / f"tests/fixtures/{commit}/swarmd.tar.xz") as archive:
        exec(archive.extractfile("swarmd/deploy/pipeline.py").read(), released)  # noqa: S102
    (tmp_path / "site").mkdir()
    (tmp_path / "site/page").write_text("1")
    project = Project(name="shop", folder=tmp_path, texts={"c.yml": FILE}, variables={})
    site.user.ok(site.swarm.first, "swarmd node ls")  # it starts the time that a wait may take
    client = Client(HOST)
    plan = released["plan_project"](client, project, released["Request"](), SILENT.warn)
    plan.preview(SILENT.warn)
    plan.rollout.images.check_available()
    plan.deploy(plan.prepare(SILENT), (), SILENT)
    site.user.wait(10)
    plan.folders.check_arrival()
    assert [service["Spec"]["Name"] for service in client.list("/services")] == ["shop_web"]

    # What the current pipeline returns has the released methods too.
    assert pipeline.plan_pull(client, project, Request()).pull(SILENT, PullPolicy.ALWAYS) == []
    current = pipeline.plan_project(client, project, Request(), SILENT.warn)
    current.rollout.fetch_images(SILENT)
    assert list(current.folders.update_others(client, current.specs)) == []


def test_prepare_leaves_in_the_plan_what_deploy_needs(site, tmp_path):  # noqa: F811
    site.swarm.first.engine.registry.volumes = {"busybox:1": ("/v",)}
    (tmp_path / "site").mkdir()
    (tmp_path / "site/page").write_text("1")
    project = Project(name="shop", folder=tmp_path, texts={"c.yml": FILE}, variables={})
    site.user.ok(site.swarm.first, "swarmd node ls")
    client = Client(HOST)
    plan = pipeline.plan_project(client, project, Request(), SILENT.warn)
    assert (plan.volumes.unknown, plan.folders.items[0].node_id) == ({"shop_web"}, "")
    sent = plan.deploy(plan.prepare(SILENT), (), SILENT)
    assert plan.volumes.plan.kept == {"shop_web": ["/v"]}
    assert plan.folders.items[0].node_id
    container = client.get(f"/services/{sent.service_ids[0]}")["Spec"]["TaskTemplate"][
        "ContainerSpec"
    ]
    assert {"/site", "/v"} <= {mount["Target"] for mount in container["Mounts"]}
