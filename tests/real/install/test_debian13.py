"""The shop on three hosts with Debian 13: from the released package through a month's maintenance."""

import re
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from swarmd import __version__
from tests.real import runbook
from tests.real.debian_hosts import FLOATING_ADDRESS, boot_site
from tests.real.packages import newest, released, released_on_host
from tests.real.shop import EXAMPLE
from tests.real.shop_load import Load, Street, ask
from tools.images import bases, oci

pytestmark = pytest.mark.real

OVERRIDE = """
x-built: &built {build: {context: app, args: [VERSION]}}
services:
  web: *built
  migrate: *built
  db: {deploy: {labels: {swarmd.mirror: 10s, swarmd.failover-max-loss: 1m}}}
  dump: {deploy: {labels: {swarmd.sticky: "no"}}}
"""


def prepare_laptop(site):
    """The example as a project, and an engine with a stand-in for the image that it would pull."""
    project = shutil.copytree(EXAMPLE, site.project, dirs_exist_ok=True)
    (project / "stack.yml").rename(project / "compose.yaml")
    (project / "compose.override.yaml").write_text(OVERRIDE)
    (project / ".env").write_text("REGISTRY=unused.invalid\nVERSION=1\n")
    (project / "db_password").write_text("secret\n")
    site.laptop.apt("install", "--no-install-recommends", "docker.io", "docker-cli")
    site.laptop.run("usermod", "--append", "--groups=docker", "ops")
    base = oci.archive(bases.python_to_build_on(), "python:3.13-alpine")
    site.laptop.run("docker", "load", data=base)


def open_shop(site):
    """With the released version, in both of its kinds of package."""
    package = site.install_command(released())
    shutil.copy(released_on_host(), site.given / "on-host.deb")
    add = ("node", "add", "--install-engine", "--package")
    with ThreadPoolExecutor(1) as meanwhile:
        prepared = meanwhile.submit(prepare_laptop, site)
        site.swarmd(*add, "/given/on-host.deb", site.logins[0])
        site.swarmd(*add, package, *site.logins)
        prepared.result()
    postgres = oci.archive(bases.postgres(), "postgres:17-alpine")

    def prepare_host(host):
        host.apt("install", "btrfs-progs")
        host.run("swarmd", "volume", "pool", "create", "--size", "1G")
        host.run("docker", "load", data=postgres)

    site.on_each(prepare_host)
    assert "https://shop.localhost" in site.swarmd("up", "--pull", "never")
    await_health(site)


def await_health(site):
    """Returns when nothing is wrong, and the database could fail over."""

    def is_well():
        explanation = site.try_swarmd("service", "explain", "shop_db")[1]
        is_ready = "fails over once" in explanation and "could not fail over" not in explanation
        return is_ready and site.try_swarmd("status")[0] == 0

    try:
        site.laptop.eventually("nothing is wrong", is_well, 240)
    finally:
        print(site.try_swarmd("status")[1])  # noqa: T201 - for a failure


def await_orders(site, load):
    site.laptop.eventually("no order fails", lambda: all(seen.order for seen in load.next()), 240)


def assert_no_order_failed(site, load, since=0):
    """Only the app's log has the reason why its database did not answer."""
    assert load.failed(since) == [], site.try_swarmd("service", "logs", "--tail=20", "shop_web")[1]


def find_database(site):
    tasks = ("service", "ps", "--filter=desired-state=running", "--format={{.Node}}", "shop_db")
    return site.find(site.swarmd(*tasks).strip())


def read_ssh_greeting(office, host):
    def connect():
        with socket.create_connection((host.address, 22), 3) as connection:
            return connection.recv(4)

    with office.threads() as client:
        return client.submit(connect).result()


def upgrade(site, load):
    tasks = ("docker", "ps", "--quiet", "--filter=label=com.docker.swarm.task")
    containers = [host.run(*tasks) for host in site.hosts]
    site.install_command(newest())
    said = site.swarmd("node", "upgrade", "--all")
    for host in site.hosts:
        assert not re.search(
            r"_internal|3\.11|python3\n", host.run("ls", "/usr/lib/swarmd", "/usr/lib/swarmd/lib")
        )
    assert said.count(f"runs swarmd {__version__}") == 3
    assert [host.run(*tasks) for host in site.hosts] == containers
    assert_no_order_failed(site, load)
    older = f"--package=/given/{released().name}"
    assert "the package is the older" in site.swarmd("node", "upgrade", older, "h2", status=1)


def restart_networkd(site):
    """It deletes the routing rules that it takes for another program's."""
    for host in set(site.hosts) - {site.await_holder()}:
        rules = host.run("ip", "rule")
        host.run("systemctl", "restart", "systemd-networkd")
        host.run("/lib/systemd/systemd-networkd-wait-online", "--interface=host0")
        assert host.run("ip", "rule") == rules
        assert not [line for line in host.read_journal("--since=-10s") if "repaired" in line]


def reboot_each_host(site, load):
    """Only orders for which the database is away may fail."""
    home = find_database(site)
    by_command, by_hand = (host for host in site.hosts if host is not home)
    since = load.mark()
    site.swarmd("node", "reboot", by_command.name)
    assert site.swarmd("node", "ls", "--format={{.Availability}}").split() == ["Active"] * 3
    await_health(site)
    by_hand.reboot()
    await_health(site)
    assert_no_order_failed(site, load, since)

    home.reboot()
    await_health(site)
    await_orders(site, load)
    assert find_database(site) is not home, "the shutdown moves it to its mirror"


def retire(site, host):
    """By "Take swarmd off a host" in docs/reference/operations.md."""
    hosts = {1: next(other for other in site.hosts if other is not host), 2: host}
    for number, command in runbook.commands("Take swarmd off a host"):
        if command.startswith("swarmd "):  # the others are for hosts without the package
            hosts[number].run("sh", "-c", command.replace("host2", host.name), timeout_s=300)
    assert "the pool /var/lib/docker/volumes-pool.img" in host.apt("purge", "swarmd")
    host.eventually("its helpers have ended", lambda: not host.list_helpers())


@pytest.mark.timeout(2400)
def test_no_order_is_lost_in_an_upgrade_updates_reboots_and_a_retirement(tmp_path):
    with boot_site(tmp_path, "trixie") as site:
        open_shop(site)
        authority = site.swarmd("route", "ca")
        office = Street(site.office, lambda: {0: FLOATING_ADDRESS}, lambda: authority)
        assert read_ssh_greeting(office, site.hosts[0]) == b"SSH-"

        addresses = {number: host.address for number, host in enumerate(site.hosts, 1)}
        load = Load(Street(site.laptop.network, addresses.copy, lambda: authority))
        with load.running():
            upgrade(site, load)
            site.swarmd("swarm", "update", "--floating-address", FLOATING_ADDRESS)
            site.await_holder()
        assert {read_ssh_greeting(office, host) for host in site.hosts} == {b"SSH-"}

        load.street = office
        with load.running():
            site.update_programs("libssl3t64", "haproxy", "keepalived")
            restart_networkd(site)
            assert_no_order_failed(site, load)
            reboot_each_host(site, load)
            retire(site, find_database(site))
            await_orders(site, load)

        with office.threads() as customer:
            orders = customer.submit(ask, FLOATING_ADDRESS, "GET").result()[1]["orders"]
        confirmed = {seen.row for seen in load.seen() if seen.order}
        assert confirmed <= {(order["id"], order["item"]) for order in orders}
        assert {read_ssh_greeting(office, host) for host in site.hosts} == {b"SSH-"}
