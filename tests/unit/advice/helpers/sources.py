"""The helpers of `test_sources` that other tests use too."""

import json
from collections.abc import Callable
from pathlib import Path

from swarmd.model.spec import ServiceSpec
from tests.unit.advice.conftest import Site

URL = "https://git.test/blog"
HOST = "unix:///simulated"
UPDATE = "swarmd service update -d --no-resolve-image"


def read_spec(site: Site, name: str = "blog_db") -> ServiceSpec:
    view = site.swarm.first.daemon.view()
    return view.spec(view.service_named(name))


def edit(change: Callable[[dict], object]) -> None:
    project = json.loads(Path("compose.yaml").read_text())
    change(project)
    Path("compose.yaml").write_text(json.dumps(project))
