"""`node add`, `up`, `node upgrade` and `node reboot` from a fourth host, on three with systemd and sshd."""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.install.helpers.hosts import ADDRESSES, LINKS, Outside, boot_hosts
from tests.real.install.helpers.package import later
from tests.real.packages import newest
from tests.real.shop import EXAMPLE
from tests.real.shop_load import Load, Street, ask
from tools.images import bases, oci

pytestmark = pytest.mark.real

LOGINS = [f"root@{link}.2" for link in LINKS]
#: What the example's stack file needs for `up`.  The database stays on the host that has its image.
OVERRIDE = """
x-built: &built {build: {context: app, args: [VERSION]}}
services:
  web: *built
  migrate: *built
  db: {deploy: {placement: {constraints: [node.hostname==h3]}}}
  dump: {deploy: {labels: {swarmd.sticky: "no"}}}
"""


@pytest.fixture
def outside(tmp_path: Path) -> Iterator[Outside]:
    with boot_hosts(tmp_path, len(LINKS)) as outside:
        yield outside


def write_shop(outside: Outside) -> None:
    """The example as a project, and the stand-ins for the images that it would pull."""
    project = shutil.copytree(EXAMPLE, outside.project, dirs_exist_ok=True)
    (project / "stack.yml").rename(project / "compose.yaml")
    (project / "compose.override.yaml").write_text(OVERRIDE)
    (project / ".env").write_text("REGISTRY=unused.invalid\nVERSION=1\n")
    (project / "db_password").write_text("secret\n")
    outside.own.run(
        "docker", "load", data=oci.archive(bases.python_to_build_on(), "python:3.13-alpine")
    )
    outside.hosts[2].run("docker", "load", data=oci.archive(bases.postgres(), "postgres:17-alpine"))


def add_hosts(outside: Outside) -> None:
    swarmd = outside.swarmd
    alone = ("node", "add", "--dry-run", LOGINS[0])
    assert "--subnet 192.0.2.0/24" in swarmd(*alone, status=1)
    assert "this command's version" in swarmd(*alone, "--subnet", "192.0.2.0/24")
    shutil.copy(newest(), outside.dist)
    said = swarmd("node", "add", LOGINS[0], "root@10.1.0.2:23", status=1)
    assert "cannot log in to root@10.1.0.2:23" in said
    assert not outside.hosts[0].changed("swarmd")

    said = swarmd("node", "add", *LOGINS)
    assert f"forms a new swarm, at {ADDRESSES[0]}" in said
    assert f"joins ssh://{LOGINS[0]}, at {ADDRESSES[2]}" in said
    assert "Managers among them: 3." in said
    assert "SWMTKN" not in said + outside.hosts[1].run("journalctl")
    assert swarmd("node", "add", *LOGINS).count("is in the swarm already") == 3


def upgrade_hosts(outside: Outside, folder: Path) -> None:
    swarmd = outside.swarmd
    own = outside.own
    shutil.copy(newest(), own.given / "swarmd.deb")
    later(own, folder)
    shutil.move(own.given / "later.deb", outside.dist / "swarmd_later_any.deb")
    containers = [host.run("docker", "ps", "-q") for host in outside.hosts]
    said = swarmd("node", "upgrade", "--all")
    assert all(f"{login}: runs swarmd 1:" in said for login in LOGINS)
    assert [host.run("docker", "ps", "-q") for host in outside.hosts] == containers
    assert f"{LOGINS[1]}: has swarmd 1:" in swarmd("node", "upgrade", "h2")
    said = swarmd("node", "upgrade", "--package", str(newest()), "h2", status=1)
    assert "the package is the older" in said
    assert "Nothing was changed." in said


@pytest.mark.timeout(1200)
def test_bare_hosts_run_the_shop_and_lose_no_order_in_an_upgrade_or_a_reboot(
    outside: Outside, tmp_path: Path
) -> None:
    swarmd = outside.swarmd
    with ThreadPoolExecutor(1) as meanwhile:
        written = meanwhile.submit(write_shop, outside)
        add_hosts(outside)
        written.result()
    said = swarmd("up", "--pull", "never")
    assert "Shipped web: no new layer\n" in said
    assert "The image of web is kept on h1, h2, h3" in said
    assert "https://shop.localhost" in said

    asked = {number: f"{link}.2" for number, link in enumerate(LINKS, 1)}
    street = Street(f"/proc/{outside.own.init()}/ns/net", asked.copy, lambda: swarmd("route", "ca"))
    load = Load(street)
    with load.running():
        upgrade_hosts(outside, tmp_path)
        assert {one.place for one in load.seen()} == {1, 2, 3}
        assert load.failed() == []

        # The commands go to h1, so this one loses its connection.
        del asked[1]
        with outside.started("node", "reboot", "h1") as process:
            outside.await_off(0)
            assert swarmd("node", "ls", "--format", "{{.Hostname}}").split()[-1] == "h3"
            outside.boot(0)
            said = process.communicate()[0]
        assert process.returncode == 0, said
    assert load.failed() == []
    with street.threads() as customer:
        orders = customer.submit(ask, asked[2], "GET").result()[1]["orders"]
    assert {(one["id"], one["item"]) for one in orders} == {one.row for one in load.seen()}

    swarmd("node", "demote", "h2")
    assert "no quorum" in swarmd("node", "reboot", "h1", status=1)
    # The command is killed while the host is off.  The next run does not reboot it again.
    with outside.started("node", "reboot", "h2"):
        outside.await_off(1)
    outside.boot(1)
    said = swarmd("node", "reboot", "h2")
    assert "is back" in said
    assert "rebooting" not in said
    assert swarmd("node", "ls", "--format", "{{.Availability}}").split() == ["Active"] * 3
