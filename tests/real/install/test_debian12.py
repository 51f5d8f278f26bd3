"""Updates of programs, shutdowns and a power cut, on three hosts with Debian 12."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.debian_hosts import FLOATING_ADDRESS, boot_site
from tests.real.packages import newest, released
from tests.real.swarm import WEB
from tools.lab.busybox import busybox_tar
from tools.lab.linux import CLONE_NEWNET, setns

pytestmark = pytest.mark.real

ASK = f"""
until [ -e /tmp/stop ]; do
  curl -ksm10 -o /dev/null -w '%{{http_code}}\\n' --connect-to ::{FLOATING_ADDRESS}: https://web.test
  sleep 0.1
done >/tmp/statuses
"""
#: It needs 40 seconds after its stop signal, and begins anew at a second one.
WORKER = """
trap 'echo signal >>/log/worker; left=40' TERM; left=-1
until [ $left = 0 ]; do sleep 1 & wait; [ $left = -1 ] || left=$((left - 1)); done
echo finished >>/log/worker
"""
#: Less than the worker needs, so that the test need not outlast the usual 90 seconds.
IMPATIENT_ENGINE = "[Service]\nTimeoutStopSec=20\n"


@contextlib.contextmanager
def losing_no_request(site):
    with ThreadPoolExecutor(1) as meanwhile:
        site.laptop.run("rm", "-f", "/tmp/stop")
        asking = meanwhile.submit(site.laptop.run, "sh", "-c", ASK, timeout_s=900)
        try:
            yield
        finally:
            site.laptop.run("touch", "/tmp/stop")
        asking.result()
    assert set(site.laptop.run("cat", "/tmp/statuses").split()) == {"200"}


def await_health(site):
    site.laptop.eventually("nothing is wrong", lambda: site.try_swarmd("status")[0] == 0, 180)


def serve_with_the_release(site):
    package = site.install_command(released())
    site.swarmd("node", "add", "--install-engine", "--package", package, *site.logins)

    def prepare(host):
        host.apt("install", "keepalived")
        host.apt("purge", "needrestart")
        host.run("docker", "import", "-", "busybox:latest", data=busybox_tar())

    site.on_each(prepare)
    site.swarmd("network", "create", "own")
    flags = ("--quiet", "--no-resolve-image", "--mode=global", "--network=own")
    site.swarmd(
        "service", "create", *flags, "--name=web", "--route=web.test:80", "busybox", "sh", "-c", WEB
    )
    slow = ("--stop-grace-period=2m", "--mount=type=bind,source=/var/log,target=/log")
    site.swarmd("service", "create", *flags, *slow, "--name=worker", "busybox", "sh", "-c", WORKER)
    site.swarmd("swarm", "update", "--floating-address", FLOATING_ADDRESS)
    site.await_holder()
    await_health(site)


def read_haproxy_state(host):
    show = ("systemctl", "show", "--property=ActiveState,UnitFileState", "--value", "haproxy")
    return sorted(host.run(*show).split())


def upgrade(site):
    """It brings what features need, and moves the running helpers into units with names."""
    site.swarmd("node", "upgrade", "--all", "--package", site.install_command(newest()))
    for host in site.hosts:
        host.run("sh", "-ec", "btrfs --version; git --version")
        assert read_haproxy_state(host) == ["disabled", "inactive"]
        host.eventually(
            "no helper is in a nameless unit",
            lambda host=host: "run-" not in host.run("systemctl", "list-units", "--type=service"),
        )
    await_health(site)


def restart_networkd(site):
    """It deletes the routing rules that it takes for another program's."""
    for host in set(site.hosts) - {site.await_holder()}:
        rules = host.run("ip", "rule")
        host.run("systemctl", "restart", "systemd-networkd")
        host.run("/lib/systemd/systemd-networkd-wait-online", "--interface=host0")
        assert host.run("ip", "rule") == rules
        assert not [line for line in host.read_journal("--since=-10s") if "repaired" in line]


def stop_an_engine_and_a_host(site):
    leader = site.find(
        site.swarmd("node", "ls", "--format={{.ManagerStatus}} {{.Hostname}}")
        .split("Leader ")[1]
        .split()[0]
    )
    other = next(host for host in site.hosts if host is not leader)
    other.write("/etc/systemd/system/docker.service.d/impatient.conf", IMPATIENT_ENGINE)
    other.run("systemctl", "daemon-reload")
    with ThreadPoolExecutor(1) as meanwhile:
        restart = meanwhile.submit(other.run, "systemctl", "restart", "docker", timeout_s=240)
        leader.reboot()
        restart.result()
    for host in (leader, other):
        assert host.run("cat", "/var/log/worker").split() == ["signal", "finished"]
    assert "handed leadership over" in leader.run("journalctl", "--boot=-1", "--unit=swarmd")
    await_health(site)


def cut_the_power(site, host):
    """Its peers hear nothing, and the others' journals have a warning."""
    with ThreadPoolExecutor(
        1, initializer=setns, initargs=(site.laptop.network, CLONE_NEWNET)
    ) as laptop:
        connection = laptop.submit(socket.create_connection, (host.address, 22), 3).result()
    with connection:
        assert connection.recv(1000).startswith(b"SSH-")
        host.fail()
        with pytest.raises(TimeoutError):
            connection.recv(1000)
    others = [other for other in site.hosts if other is not host]
    site.laptop.eventually(
        "a warning is in the journal",
        lambda: any(
            "marked a node down" in line
            for other in others
            for line in other.read_journal("--priority=warning", "--since=-1min")
        ),
    )
    host.power_on()
    host.await_boot()
    await_health(site)


def purge(host):
    host.run("swarmd", "volume", "pool", "create", "--size", "1G")
    assert "the pool /var/lib/docker/volumes-pool.img and its line" in host.apt("purge", "swarmd")


@pytest.mark.timeout(1800)
def test_no_request_fails_in_updates_and_no_task_is_hurried_in_a_shutdown(tmp_path):
    with boot_site(tmp_path, "bookworm") as site:
        serve_with_the_release(site)
        with losing_no_request(site):
            upgrade(site)
            site.update_programs("libssl3")
            restart_networkd(site)
            stop_an_engine_and_a_host(site)
        cut_the_power(site, site.hosts[2])
        purge(site.hosts[2])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_only_an_haproxy_that_came_with_the_package_is_disabled(tmp_path, suite):
    with boot_site(tmp_path, suite) as site:
        package = site.install_command(newest())
        bare, chosen, configured = site.hosts

        def install(host):
            if host is not bare:
                host.apt("install", "haproxy")
            if host is configured:
                host.run("sh", "-c", "apt-mark auto haproxy; echo >>/etc/haproxy/haproxy.cfg")
            host.apt("install", "--no-install-recommends", "docker.io")
            assert ("disabled haproxy.service" in host.apt("install", package)) is (host is bare)

        site.on_each(install)
        assert read_haproxy_state(chosen) == read_haproxy_state(configured) == ["active", "enabled"]
        bare.apt("install", "--reinstall", "haproxy")
        assert read_haproxy_state(bare) == ["disabled", "inactive"]
        bare.run("systemctl", "enable", "--now", "haproxy")
        bare.apt("install", "--reinstall", package)
        assert read_haproxy_state(bare) == ["active", "enabled"]
