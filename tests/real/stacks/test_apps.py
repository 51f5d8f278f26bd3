"""WordPress from a template is installed, upgraded, and rebuilt from a backup on an empty host."""

import secrets
import shutil
from pathlib import Path

import pytest

from tests.real.blog import SITE, Blog, prepare_blog
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real

CATALOGUE = Path(__file__).parents[3] / "compose-examples" / "apps"
COMMIT = "git add . && git -c user.name=Ada -c user.email=ada@blog.test commit -qm Release"


def read_passwords(blog: Blog) -> list[str]:
    return blog.run(
        "swarmd -p blog exec db sh -c 'echo $MARIADB_ROOT_PASSWORD $MARIADB_PASSWORD'"
    ).split()


def install(blog: Blog) -> None:
    shutil.copytree(CATALOGUE, blog.project, dirs_exist_ok=True)
    blog.run(f"sed -i 's,image: ,&{blog.registry}/,' wordpress/docker-compose.yml")
    blog.run(f"git init -q && {COMMIT}")
    blog.log_in_to_registry("swarmd registry login")
    printed = blog.run(
        f"swarmd app install wordpress --catalogue file://$PWD --name blog --domain {SITE} "
        "--set max_upload=7M --set root_password=chosen-by-ada "
        f"--allow image={blog.registry}/mariadb --allow image={blog.registry}/wordpress"
    )
    assert f"web  https://{SITE}" in printed
    blog.switch_to_https()
    blog.fill_in_installer()


def upgrade(blog: Blog) -> None:
    database = blog.swarm.running("blog_db")
    blog.run("swarmd service update -d --backup @yearly blog_db")
    blog.release("2")
    blog.run(f"sed -i '/^post_max/i max_input_vars = 2000' wordpress/template.toml && {COMMIT}")
    assert "~ service blog_web" in blog.run("swarmd app upgrade blog")
    files = blog.run("swarmd -p blog exec web cat /release /usr/local/etc/php/conf.d/limits.ini")
    assert files.startswith("2max_input_vars = 2000\npost_max_size = 7M\n")
    assert blog.swarm.running("blog_db") == database
    assert "@yearly" in blog.run("swarmd service inspect blog_db")


def reinstall(blog: Blog) -> None:
    blog.run("swarmd down -p blog")
    blog.run(
        f"swarmd app install wordpress --catalogue file://$PWD --name blog --domain {SITE} "
        f"--allow image={blog.registry}/mariadb --allow image={blog.registry}/wordpress"
    )
    assert "7M" in blog.run("swarmd -p blog exec web cat /usr/local/etc/php/conf.d/limits.ini")
    blog.swarm.awaited("the site answers", lambda: blog.request("/?p=1"), 60)


def rebuild(blog: Blog) -> None:
    swarm = blog.swarm

    def read_time(query: str = "") -> str:
        return max((saved["Time"] for saved in swarm.get(1, f"/swarmd/backups{query}")), default="")

    (blog.project / "store.env").write_text(f"RESTIC_PASSWORD={secrets.token_hex(16)}\n")
    blog.run("mkdir store && swarmd secret create store store.env")
    blog.run("swarmd swarm update --backup-to $PWD/store --backup-secret store")
    blog.run("swarmd volume backup blog_web && swarmd volume backup blog_db")
    last = read_time("?of=blog_db")
    swarm.eventually("the state is saved", lambda: read_time() > last, 180)
    swarm.reset()
    swarm.start(1)
    blog.run(
        "swarmd restore --from $PWD/store --secret-file store.env --nodes 1 "
        f"--advertise-addr {swarm.ip(1)}"
    )
    swarm.awaited("the site answers", lambda: blog.request("/?p=1"), 180)


@pytest.mark.timeout(1200)
def test_wordpress_keeps_its_passwords_and_posts(hosts: RealSwarm, tmp_path: Path) -> None:
    with prepare_blog(hosts, tmp_path) as blog:
        hosts.start(1)
        blog.run(f"swarmd swarm init --advertise-addr {hosts.ip(1)}")
        install(blog)
        given, generated = read_passwords(blog)
        assert (given, len(generated)) == ("chosen-by-ada", 32)
        for step in (upgrade, reinstall, rebuild):
            blog.publish(f"Before the {step.__name__}")
            step(blog)
            blog.check_content()
            assert read_passwords(blog) == [given, generated]
        assert blog.run("git rev-parse HEAD")[:12] in blog.run("swarmd app ls")
        blog.run("swarmd app upgrade --dry-run blog")  # status 0: nothing would change
