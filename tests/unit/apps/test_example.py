"""The template in compose-examples, from a git catalogue, on a simulated swarm."""

import shutil
from pathlib import Path

import pytest

from tests import repository
from tests.unit.stacks.simulated import simulated

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[3] / "compose-examples" / "apps"


def test_wordpress_is_installed_and_upgraded_and_keeps_its_passwords(tmp_path):
    catalogue = shutil.copytree(EXAMPLES, tmp_path / "catalogue")
    repository.commit(catalogue, {})
    with simulated(1, tmp_path) as shop:

        def read_passwords():
            shop.wait(1)
            return [shop.state()[f"blog_{name}_password"] for name in ("root", "db")]

        printed = shop.ok(
            f"app install wordpress --catalogue file://{catalogue} --name blog --domain blog.test "
            "--set max_upload=7M --set root_password=chosen-by-ada"
        )
        assert "https://blog.test" in printed
        given, generated = read_passwords()
        assert (given, len(generated)) == (b"chosen-by-ada", 32)
        database = shop.specs()["blog_db"]

        template = (catalogue / "wordpress/template.toml").read_text()
        edited = template.replace("post_max_size", "max_input_vars = 2000\npost_max_size")
        commit = repository.commit(catalogue, {"wordpress/template.toml": edited})
        shop.ok("app upgrade blog")
        assert read_passwords() == [given, generated]
        files = [data for data in shop.state().values() if isinstance(data, bytes)]
        assert any(
            data.startswith(b"max_input_vars = 2000\npost_max_size = 7M\n") for data in files
        )
        assert shop.specs()["blog_db"] == database
        assert commit[:12] in shop.ok("app ls")
