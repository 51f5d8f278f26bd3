"""A project is protected, outlives its host, and loses all three.  The guide brings it back on new ones."""

import json
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from tests import guide
from tests.real.debian_hosts import COMMAND_TIMEOUT_S, boot_site
from tests.real.install.helpers.bucket import serve_bucket
from tests.real.packages import newest
from tools.images import bases, oci

pytestmark = pytest.mark.real

IMAGE = "postgres:17-alpine"
DATABASE = {
    "image": IMAGE,
    "restart": "always",
    "environment": {"POSTGRES_PASSWORD": "secret"},
    "volumes": ["data:/var/lib/postgresql/data"],
}
HAS_STARTED = "pg_isready -h 127.0.0.1"
#: With this check, a trial passes only if the copy has the table.
HAS_ORDERS = "psql -U postgres -c 'SELECT count(*) FROM orders'"
OLD_HOSTS = ("h1", "h2", "h3")
ROWS = 500


class Administrator:
    """Types commands on the laptop, from which root logs in to the hosts, or as root on a host."""

    def __init__(self, site) -> None:
        self.site = site
        self.package = site.install_command(newest())
        self.bucket = serve_bucket(site)
        key = (site.laptop.root / "home/ops/.ssh/id_ed25519.pub").read_text()
        for host in site.hosts:
            host.write("/root/.ssh/authorized_keys", key)

    def type(self, command: str, status: int = 0) -> str:
        as_user = ("runuser", "--login", "ops", "--command", f"cd shop && {command}")
        return self._run(self.site.laptop, command, *as_user, status=status)

    def type_on(self, name: str, command: str) -> str:
        return self._run(self.site.find(name), command, "sh", "-c", f"cd /root && {command}")

    @staticmethod
    def _run(host, command: str, *argv: str, status: int = 0) -> str:
        actual, output = host.tried(*argv, timeout_s=COMMAND_TIMEOUT_S)
        print(f"{host.name}$ {command}\n{output}")  # noqa: T201 - for a failure
        assert actual == status, output
        return output

    def add_nodes(self, command: str) -> str:
        """The hosts reach no archive of packages, and no registry."""
        said = self.type(f"{command} --install-engine --package {self.package}")
        archive = oci.archive(bases.postgres(), IMAGE)
        for name in re.findall(r"root@(h\d)", command):
            self.site.find(name).run("docker", "load", data=archive, timeout_s=300)
        return said

    def deploy(self, check: str) -> None:
        healthcheck = {"test": check, "interval": "5s", "retries": 60}
        file = {
            "services": {"db": DATABASE | {"healthcheck": healthcheck}},
            "volumes": {"data": {}},
        }
        self.site.laptop.write("/home/ops/shop/compose.yaml", json.dumps(file))
        self.type("swarmd up")

    def query(self, statement: str) -> str:
        """Return the last line.  Notes on a dead manager may come before it."""
        psql = f"psql -h 127.0.0.1 -U postgres -Atc {shlex.quote(statement)}"
        return self.type(f"swarmd exec -T -e PGPASSWORD=secret db {psql}").splitlines()[-1]

    def insert_rows(self) -> None:
        insert = f"INSERT INTO orders (item) SELECT random()::text FROM generate_series(1, {ROWS})"
        self.query(f"CREATE TABLE IF NOT EXISTS orders (id serial, item text); {insert}")

    def read_rows(self) -> str:
        """Return the number of rows, and a digest of them all."""
        digest = "md5(string_agg(id || item, ',' ORDER BY id))"
        return self.query(f"SELECT count(*), {digest} FROM orders")

    def follow_guide(self) -> str:
        """Type the section on a rebuild.  Returns what its `protect` has printed."""
        page, heading = guide.REBUILD
        forecast = ""
        for number, written, _ in guide.find_steps(guide.read_sections(page)[heading]):
            command = re.sub(r"\bhost(\d)\b", r"h\1", written)
            command = command.replace("s3:https://s3.example.com/bucket", self.bucket)
            if number > 1:
                self.type_on(f"h{number}", command)
            elif command.startswith("swarmd node add"):
                self.add_nodes(command)
            elif command == "swarmd protect":
                forecast = self.type(f"{command} --yes --pool-size 2G")
            else:
                self.type(command)
        return forecast


def read_haproxy_state(host):
    show = ("systemctl", "show", "--property=ActiveState,UnitFileState", "--value", "haproxy")
    return sorted(host.run(*show).split())


def install_by_apt(site, package):
    """Only an HAProxy that came with the package is disabled."""
    bare, chosen, configured = hosts = [site.find(name) for name in OLD_HOSTS]

    def install(host):
        if host is not bare:
            host.apt("install", "haproxy")
        if host is configured:
            host.run("sh", "-c", "apt-mark auto haproxy; echo >>/etc/haproxy/haproxy.cfg")
        host.apt("install", "docker.io")
        assert ("disabled haproxy.service" in host.apt("install", package)) is (host is bare)

    with ThreadPoolExecutor() as threads:
        list(threads.map(install, hosts))
    assert read_haproxy_state(chosen) == read_haproxy_state(configured) == ["active", "enabled"]
    bare.apt("install", "--reinstall", "haproxy")
    assert read_haproxy_state(bare) == ["disabled", "inactive"]
    bare.run("systemctl", "enable", "--now", "haproxy")
    bare.apt("install", "--reinstall", package)
    assert read_haproxy_state(bare) == ["active", "enabled"]


def form_swarm(user):
    site = user.site
    with_closed_port = "swarmd node add root@h1 root@h2:23"
    said = user.type(f"{with_closed_port} --install-engine --package {user.package}", status=1)
    assert "cannot log in to root@h2:23" in said
    assert site.find("h1").tried("sh", "-c", "command -v dockerd || command -v swarmd")[0] != 0

    install_by_apt(site, user.package)
    add = "swarmd node add root@h1 root@h2 root@h3"
    said = user.add_nodes(add)
    assert "Managers among them: 3." in said
    assert "SWMTKN" not in said + "".join(site.find("h2").read_journal())
    assert user.type(add).count("is in the swarm already") == 3


def find_database(site, manager):
    """The host on which the database runs, or None."""
    tasks = ("service", "ps", "--filter=desired-state=running")
    said = manager.tried("swarmd", *tasks, "--format={{.Node}} {{.CurrentState}}", "shop_db")[1]
    running = re.search(r"(?m)^(h\d) Running", said)
    return site.find(running[1]) if running else None


def await_copies(manager):
    """Returns when the mirror has all that was written so far, and no backup is being made."""
    now = time.time()  # noqa: TID251 - the hosts share this clock
    ask = ("curl", "-sf", "--unix-socket", "/run/swarmd.sock", "http://localhost/swarmd/operations")

    def is_copied():
        status, said = manager.tried(*ask)
        if status:
            return False
        answer = json.loads(said)
        (mirror,) = answer["Mirrors"]
        is_at_rest = all(one["Phase"] in ("done", "failed") for one in answer["Operations"])
        copied_at = datetime.fromisoformat(mirror["Time"]).timestamp() if mirror["Time"] else 0
        return is_at_rest and copied_at > now

    manager.eventually("the mirror has a copy", is_copied, 300)


def protect(user):
    """Return the database's host."""
    user.deploy(HAS_STARTED)
    user.insert_rows()
    user.deploy(HAS_ORDERS)
    forecast = user.type(f"swarmd protect --yes --pool-size 2G --backup-to {user.bucket}")
    home = find_database(user.site, user.site.find("h1"))
    assert f"If {home.name} dies, another host starts db" in forecast
    assert user.type("swarmd protect --trial").count("of db works.") == 2
    return home


def lose_the_home(user, home):
    """Return the two other hosts."""
    others = [user.site.find(name) for name in OLD_HOSTS if name != home.name]
    user.insert_rows()
    rows = user.read_rows()
    await_copies(home)
    home.fail()
    others[0].eventually(
        "it runs on another host", lambda: find_database(user.site, others[0]) in others, 300
    )
    assert user.read_rows() == rows
    warnings = [line for host in others for line in host.read_journal("--priority=warning")]
    assert any("marked a node down" in line for line in warnings)
    user.type("swarmd volume accept-loss shop_db.1")
    return others


@pytest.mark.timeout(2400)
def test_the_rows_outlive_their_host_and_those_of_the_last_backup_all_hosts(tmp_path):
    with boot_site(tmp_path, "trixie", has_spares=True) as site:
        user = Administrator(site)
        form_swarm(user)
        home = protect(user)
        others = lose_the_home(user, home)

        user.insert_rows()
        saved = user.read_rows()
        assert saved.startswith(f"{3 * ROWS}|")
        user.type("swarmd volume backup db")
        user.insert_rows()
        await_copies(others[0])
        site.laptop.run(
            "sh",
            "-c",
            "install -o ops /home/ops/.config/swarmd/backups-*.env /home/ops/shop/backups.env",
        )
        for host in others:
            host.fail()

        assert "If h4 dies, another host starts db" in user.follow_guide()
        assert user.read_rows() == saved
        site.laptop.eventually(
            "nothing is wrong", lambda: "Nothing is wrong" in site.try_swarmd("status")[1]
        )
