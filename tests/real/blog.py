"""The WordPress site of docs/guide/move-in.md on real hosts: its operator, author and readers.

with open_blog(swarm, folder) as blog:  # runs under Compose on the first host
    blog.publish("a title")
    blog.follow("Take it over")
    blog.check_content()
"""

import contextlib
import http.client
import json
import re
import secrets
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from tests import guide
from tests.real import pages
from tests.real.registry import PASSWORD, USER, outside_registry
from tests.real.routed import OUTSIDE
from tests.real.shop_load import outside
from tests.real.swarm import COMMAND_S, RealSwarm
from tools.images import oci
from tools.images.blog import mariadb, wordpress
from tools.lab.waits import stretch

PAGE = "move-in"
SITE = "blog.test"


class Post(NamedTuple):
    id: int
    title: str
    upload_path: str
    upload_text: str


@contextlib.contextmanager
def open_blog(swarm: RealSwarm, folder: Path) -> Iterator[Blog]:
    """An installed site without posts.  The hosts are reset before and after, and form no swarm."""
    swarm.reset()
    with outside_registry(swarm, folder) as registry:
        try:
            blog = Blog(swarm, folder, registry)
            blog.push(mariadb(), "mariadb:latest")
            blog.release("1")
            blog.project.mkdir()
            blog.install()
            yield blog
        finally:
            swarm.reset()
            for number in swarm.numbers:
                if ids := set(swarm.engine_docker(number, "images", "-q", f"{registry}/*").split()):
                    swarm.engine_docker(number, "rmi", "--force", *ids)


class Blog:
    """Remembers all that was published, so that any later step can check it."""

    def __init__(self, swarm: RealSwarm, folder: Path, registry: str) -> None:
        self.swarm = swarm
        self._folder = folder
        self.registry = registry
        self.project = folder / "blog"
        #: where the site's name leads
        self.address = swarm.ip(1)
        self.floating_address = f"{swarm.ip(1).rpartition('.')[0]}.200"
        self.posts: list[Post] = []
        #: the headings of the sections whose commands have run
        self.followed: list[str] = []
        self._scheme = "http"
        self._password = secrets.token_hex(16)

    # -- its operator

    def install(self) -> None:
        """Start the page's project with Compose, and fill in WordPress's installer."""
        self.write_file("compose.yaml", "Before you start")
        (self.project / "site.conf").write_text("ServerTokens Major\n")
        (self.project / ".env").write_text("ROOT_PASSWORD=root-secret\nDB_PASSWORD=db-secret\n")
        plugin = self._folder / "docker/cli-plugins/docker-compose"
        plugin.parent.mkdir(parents=True)
        plugin.symlink_to(Path(self.swarm.docker_command(1)[0]).with_name(plugin.name))
        self.log_in_to_registry("docker login")
        self.run("docker compose up --detach --quiet-pull")
        self.fill_in_installer()

    def log_in_to_registry(self, command: str) -> None:
        self.run(f"echo {PASSWORD} | {command} -u {USER} --password-stdin {self.registry}")

    def fill_in_installer(self) -> None:
        installer = "/wp-admin/install.php"
        self.swarm.awaited("the installer answers", lambda: self.request(installer), 2 * COMMAND_S)
        form = f"weblog_title=Blog&user_name=ada&admin_email=ada@{SITE}"
        form += f"&admin_password={self._password}&admin_password2={self._password}"
        assert "Success!" in self.request(f"{installer}?step=2", "--data", form)
        self._log_in()

    def release(self, version: str) -> None:
        """Move the tag `wordpress` to an image that has this version in `/release`."""
        image = wordpress().derived({"/release": version})
        self.push(image, "wordpress:latest")

    def write_file(self, name: str, heading: str) -> None:
        """Save the file that a section of the page shows."""
        text = guide.find_yaml(guide.read_sections(PAGE)[heading])
        (self.project / name).write_text(text.replace("image: ", f"image: {self.registry}/"))

    def follow(self, heading: str) -> None:
        """Type the commands of a section.  Each must print what the page shows."""
        for host, command, shown in guide.find_steps(guide.read_sections(PAGE)[heading]):
            typed = command.replace("swarmd protect", "swarmd protect --yes --pool-size 2G")
            printed = self.run(typed, host=host, status=guide.expect_status(command))
            assert guide.list_missing_lines(shown, printed) == [], command
        self.followed.append(heading)

    def run(self, command: str, *, host: int = 1, status: int | None = 0) -> str:
        """The output of a command in the project's folder.  Hosts have the page's names."""
        typed = re.sub(r"\bhost(\d)\b", lambda match: self.swarm.host(int(match[1])), command)
        typed = typed.replace("192.0.2.10", self.floating_address)
        typed = f"export DOCKER_CONFIG={self._folder}/docker XDG_CACHE_HOME={self._folder}; {typed}"
        printed, actual = pages.run_in_shell(self.swarm, host, typed, self.project, 4 * COMMAND_S)
        print(f"host{host}# {command}\n{printed}")  # noqa: T201 - for a failure
        assert status in (None, actual), f"{command}\n{printed}\n{self.swarm.logs()}"
        return printed

    def push(self, image: oci.Image, name: str) -> None:
        trust = ssl.create_default_context(cafile=self._folder / "ca.crt")
        connection = http.client.HTTPSConnection(
            self.registry, timeout=stretch(COMMAND_S), context=trust
        )
        with contextlib.closing(connection), outside(self.swarm) as thread:
            thread.submit(oci.push, image, name, connection, f"{USER}:{PASSWORD}").result()

    # -- its author and readers

    def request(self, path: str, *options: str) -> str:
        """The answer to curl on the host outside.  Raises LabError unless the status is below 400."""
        curl = ["curl", "-q", "-sS", "--fail", "-m50", "--noproxy", "*", *options]
        curl += ["--connect-to", f"::{self.address}:"]
        if self._scheme == "https":
            curl += ["--cacert", str(self._folder / "routes.crt")]
        url = f"{self._scheme}://{SITE}{path}"
        return self.swarm.lab.run(self.swarm.host(OUTSIDE), [*curl, url])

    def switch_to_https(self) -> None:
        """From now on, clients use the route, and trust only the swarm's CA."""
        self.run(f"swarmd route ca > {self._folder}/routes.crt")
        self._scheme = "https"

    def publish(self, title: str) -> None:
        """Add a post and an upload, in the session that began at the installation."""
        session = ["--cookie", str(self._folder / "cookies")]
        text = secrets.token_hex(1000)
        nonce = self.request("/wp-admin/admin-ajax.php?action=rest-nonce", *session)
        session += ["--header", f"X-WP-Nonce: {nonce}"]
        file = f"file={text};filename=upload.txt"
        upload = json.loads(self.request("/?rest_route=/wp/v2/media", *session, "--form", file))
        fields = ("--form", "status=publish", "--form", f"title={title}")
        post = json.loads(self.request("/?rest_route=/wp/v2/posts", *session, *fields))
        self.posts.append(Post(post["id"], title, urlsplit(upload["source_url"]).path, text))

    def check_content(self) -> None:
        """Readers get every post and every upload, at the first try."""
        for post in self.posts:
            assert f"<title>{post.title} " in self.request(f"/?p={post.id}")
            assert self.request(post.upload_path) == post.upload_text

    def _log_in(self) -> None:
        jar = ("--cookie-jar", str(self._folder / "cookies"))
        self.request("/wp-login.php", *jar, "--data", f"log=ada&pwd={self._password}")
