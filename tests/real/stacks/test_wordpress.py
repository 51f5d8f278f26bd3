"""WordPress with MariaDB moves in from Compose, by the commands of docs/guide/move-in.md.

After each of `CHAPTERS` the site must have all earlier posts and uploads, and take new ones.  To
extend the story, add a chapter.
"""

from pathlib import Path

import pytest

from tests.guide import find_steps, read_sections
from tests.real.blog import PAGE, Blog, open_blog
from tests.real.pools import cleaning_pools
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real


def read_versions(blog: Blog) -> tuple[str, str]:
    """The image's release, and the header that `site.conf` decides."""
    server = blog.request("/readme.html", "-o/dev/null", "--write-out", "%header{server}")
    return blog.run("swarmd exec web cat /release"), server


def form_swarm(blog: Blog) -> None:
    swarm = blog.swarm
    swarm.form(managers=3)
    swarm.eventually("all are ready", lambda: [*swarm.node_states(1).values()] == ["Ready"] * 3)
    assert "swarmd up --take-over" in blog.run("swarmd up", status=1)
    assert swarm.get(1, "/services") == []


def take_over(blog: Blog) -> None:
    blog.release("2")  # must not run before the pull
    blog.follow("Take it over")
    assert read_versions(blog) == ("1", "Apache/2")
    assert (blog.project / "db/wordpress/wp_posts.ibd").exists()


def serve_by_https(blog: Blog) -> None:
    database = blog.swarm.running("blog_db")
    blog.write_file("compose.override.yaml", "Serve it by HTTPS")
    blog.follow("Serve it by HTTPS")
    blog.swarm.eventually(  # No task is replaced, so `up` may end before the proxy has started.
        "the proxy has taken the port",
        lambda: blog.request("/", "--write-out", "%{redirect_url}") == "https://blog.test/",
    )
    blog.switch_to_https()
    assert blog.swarm.running("blog_db") == database


def update_badly(blog: Blog) -> None:
    blog.follow("Make a mistake")
    assert read_versions(blog) == ("1", "Apache/2")


def update_well(blog: Blog) -> None:
    blog.follow("Update it")
    assert read_versions(blog) == ("2", "Apache")


def drain(blog: Blog) -> None:
    blog.follow("Leave the host")
    blog.address = blog.swarm.ip(2)
    assert blog.swarm.engine_docker(1, "ps", "--quiet", "--filter=label=swarmd.cluster") == ""
    assert "Nothing had to change" in blog.run("swarmd up")
    assert read_versions(blog) == ("2", "Apache")


def protect(blog: Blog) -> None:
    blog.follow("Protect it")
    blog.check_content()
    blog.address = blog.floating_address
    blog.swarm.awaited("a host holds the address", lambda: blog.request("/readme.html", "-m5"))

    def is_ready(service: str) -> bool:
        explanation = blog.run(f"swarmd service explain blog_{service}", status=None)
        return "fails over once" in explanation and "could not fail over" not in explanation

    blog.swarm.eventually("both could fail over", lambda: is_ready("db") and is_ready("web"), 300)


CHAPTERS = (form_swarm, take_over, serve_by_https, update_badly, update_well, drain, protect)


@pytest.mark.timeout(1200)
def test_wordpress_keeps_its_posts_and_uploads(hosts: RealSwarm, tmp_path: Path) -> None:
    with open_blog(hosts, tmp_path) as blog, cleaning_pools(hosts):
        blog.publish("Under Compose")
        for chapter in CHAPTERS:
            chapter(blog)
            blog.publish(f"After {chapter.__name__}")
            blog.check_content()
        assert blog.followed == [
            name for name, text in read_sections(PAGE).items() if find_steps(text)
        ]
