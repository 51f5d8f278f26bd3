"""The parts of a project's plan still work with a client, as in version 0.4.0."""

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


def test_the_released_pipeline_deploys_with_the_current_parts(site, tmp_path):  # noqa: F811
    released = {"__name__": __name__}
    with tarfile.open(ROOT / "tests/fixtures/2dc6703a/swarmd.tar.xz") as archive:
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
