"""Which overlay a project joins in place of a host's bridge, on simulated hosts."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.ports import EngineNetwork
from tests.unit.advice.compose_blog import TAKE_OVER, Blog
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    blog = Blog(site, monkeypatch)
    blog.engine.networks["web"] = EngineNetwork(id="web", name="web", driver="bridge")
    blog.engine.projects["blog"] = [replace(blog.engine.projects["blog"][0], endpoints={"web": ""})]
    blog.write_file(networks=["web"])
    override = {"networks": {"web": {"external": True}}}
    Path("compose.override.yaml").write_text(json.dumps(override))
    return blog


def extend(blog: Blog, host: str) -> str:
    node_id = blog.user.ok(blog.manager, f"swarmd node inspect -f '{{{{.ID}}}}' {host}").strip()
    return f"swarmd network create -d overlay --attachable --label swarmd.extends={node_id}/web"


def test_nothing_stops_unless_the_containers_join_the_overlay(blog: Blog) -> None:
    plan = blog.user.run(blog.manager, f"{TAKE_OVER} --dry-run")
    assert (plan.code, "through the overlay web-on-h2" in plan.out) == (2, True), plan
    assert "web" not in blog.user.ok(blog.manager, "swarmd network ls")
    assert "blog-db-1 has not joined" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.check_is_back()


def test_a_project_keeps_its_overlay_when_another_host_shares_that_name(blog: Blog) -> None:
    user = blog.user
    manager = blog.manager
    up = "swarmd up --detach -p new"
    user.ok(manager, f"{extend(blog, 'h2')} second")
    assert "already: use it" in user.refused(manager, f"{extend(blog, 'h2')} again")
    blog.write_file(networks=["web"], volumes=[], labels={"traefik.enable": "true"})
    assert "the project runs on h2" in user.ok(manager, up)
    user.wait_until(lambda: any("web" in c.addresses for c in blog.engine.containers.values()))
    user.ok(manager, f"{extend(blog, 'h1')} first")
    assert "through the overlay second" in user.ok(manager, up)
    assert "add --node h2" in user.run(manager, f"{up} --node h1").err
    user.ok(manager, "swarmd down -p new")
    assert "through the overlay second" in user.ok(manager, up)
    assert "first or second" in user.refused(manager, "swarmd up -p third")


def test_an_internal_network_is_not_replaced_by_an_open_one(blog: Blog) -> None:
    blog.user.ok(blog.manager, f"{extend(blog, 'h2')} shared")
    Path("compose.override.yaml").write_text("networks: {web: {name: web, internal: true}}")
    assert "without this protection" in blog.user.refused(blog.manager, "swarmd up -p new")
