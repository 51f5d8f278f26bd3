"""The helpers of `test_up` that other tests use too."""

from pathlib import Path

import pytest

BUILDX = Path(__file__).parents[4] / ".buildx/bin/docker-buildx"


@pytest.fixture
def buildx_config(tmp_path_factory: pytest.TempPathFactory) -> str:
    """A DOCKER_CONFIG with the plugin buildx.  The other tests build without it."""
    if not BUILDX.exists():
        pytest.fail("no buildx: run `make .buildx/bin/docker-buildx`")
    plugins = tmp_path_factory.mktemp("docker") / "cli-plugins"
    plugins.mkdir()
    (plugins / BUILDX.name).symlink_to(BUILDX)
    return str(plugins.parent)
