"""From a wheel to HTTPS and a backup, on hosts like a cloud's: sudo, 1:1 NAT and a limit on logins."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd import __version__
from tests.real.booted import Booted
from tests.real.install.helpers.hosts import LINKS, Outside, boot_hosts
from tests.real.install.helpers.package import install, later, write
from tests.real.packages import newest

pytestmark = pytest.mark.real

CHECKOUT = Path(__file__).parents[3]
MIRRORS = CHECKOUT / ".mirrors"
PUBLIC = ("198.51.100.1", "198.51.100.2")
LOGINS = [f"ops@{address}" for address in PUBLIC]
UPGRADE = ("node", "upgrade", "--allow-outage", "h1")
#: A proxy is asked for whole URLs, which this server takes for paths.
CLOUD_IMAGE = """
ip link del up0
dpkg --install /given/mirrors/sudo.deb
useradd --create-home --password '*' ops
echo 'ops ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/ops
echo "127.0.1.1 $(hostname)" >>/etc/hosts
rm -rf /etc/xdg/pip /root/.config/pip /root/.pip /usr/local/bin/restic
printf '[global]\\nno-index = yes\\nfind-links = /srv/pypi\\n' >/etc/pip.conf
mkdir -p /srv/backups /srv/http:
ln -s /given/mirrors /srv/http:/deb.debian.org
systemd-run /usr/bin/python3 -m http.server --bind 127.0.0.1 --directory /srv 3142
echo 'Acquire::http::Proxy::deb.debian.org "http://127.0.0.1:3142";' >/etc/apt/apt.conf.d/zz-mirror
"""
#: The rules of `ufw limit ssh`.
LIMIT_LOGINS = """
iptables -A INPUT -p tcp --dport 22 --syn -m recent --set
iptables -A INPUT -p tcp --dport 22 --syn -m recent --update --seconds 30 --hitcount 6 -j REJECT
"""
NAT = """
iptables -t nat -A PREROUTING -d {public} -j DNAT --to {private}
iptables -t nat -A OUTPUT -d {public} -j DNAT --to {private}
iptables -t nat -A POSTROUTING -s {private} -j SNAT --to {public}
ip route add {public} via {private}
iptables -I FORWARD -d {private} -j REJECT --reject-with icmp-net-unreachable
iptables -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT
"""
COMPOSE = """
services:
  web:
    image: busybox
    command: sh -c 'echo hello >/data/index.html; exec httpd -f -h /data'
    stop_signal: SIGKILL
    ports: ["8080:80"]
    volumes: [data:/data]
    deploy:
      labels: {swarmd.route: "shop.localhost:80", swarmd.backup-mode: live}
      placement: {constraints: [node.hostname==h1]}
volumes: {data: }
"""


@contextlib.contextmanager
def boot_cloud(folder: Path, client: Path, count: int) -> Iterator[Outside]:
    """The last host has the package of `make package`, and the others are bare."""
    with boot_hosts(folder, count) as outside:
        outside.python = str(client / "bin/python")
        for host, public, link in zip(outside.hosts, PUBLIC, LINKS, strict=False):
            shutil.copytree(MIRRORS, host.given / "mirrors")
            host.run("sh", "-ec", CLOUD_IMAGE)
            outside.own.run("sh", "-ec", NAT.format(public=public, private=f"{link}.2"))
        shutil.copy(newest(), outside.hosts[-1].given / "swarmd.deb")
        install(outside.hosts[-1])
        yield outside


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment in which swarmd was installed from its wheel."""
    if not (MIRRORS / "fetched").exists():
        pytest.fail(f"nothing in {MIRRORS}: run `make .mirrors/fetched`")
    folder = tmp_path_factory.mktemp("wheel")
    script = """
        /usr/bin/python3 -m venv client
        client/bin/pip wheel --quiet --no-index --find-links "$1" --no-deps "$0"
        client/bin/pip install --quiet --no-index --find-links "$1" --use-pep517 --no-compile *.whl
    """
    subprocess.run(["sh", "-ec", script, CHECKOUT, MIRRORS / "pypi"], cwd=folder, check=True)
    return folder / "client"


def connect_pypi(host: Booted) -> None:
    host.run("ln", "-s", "/given/mirrors/pypi", "/srv/pypi")


def add_hosts(outside: Outside) -> None:
    first, second = outside.hosts
    connect_pypi(first)
    second.run("sh", "-ec", LIMIT_LOGINS)
    said = outside.swarmd("node", "add", *LOGINS)
    assert f"forms a new swarm, at {PUBLIC[0]}" in said
    assert f"joins ssh://{LOGINS[0]}, at {PUBLIC[1]}" in said
    # The shared login may expire while the other host builds.
    assert second.run("journalctl").count("Accepted publickey for ops") in (3, 4)
    assert first.run("systemctl", "is-enabled", "swarmd") == "enabled\n"


def fetch_page(outside: Outside, address: str) -> str:
    curl = ("curl", "-sm5", "--cacert", "/tmp/ca", "--resolve", f"shop.localhost:443:{address}")
    return outside.own.tried(*curl, "https://shop.localhost")[1]


def await_pages(outside: Outside) -> None:
    outside.own.eventually(
        "both hosts answer by HTTPS",
        lambda: all(fetch_page(outside, address) == "hello\n" for address in PUBLIC),
    )


def deploy_and_back_up(outside: Outside) -> None:
    swarmd = outside.swarmd
    first = outside.hosts[0]
    (outside.project / "compose.yaml").write_text(COMPOSE)
    assert f"{PUBLIC[0]}:8080" in swarmd("up", "--pull", "never")
    write(outside.own, "/tmp/ca", swarmd("route", "ca"))
    await_pages(outside)
    first.run("swarmd", "secret", "create", "store", "-", data=b"RESTIC_PASSWORD=" + b"0f" * 16)
    swarmd("swarm", "update", "--backup-to", "/srv/backups", "--backup-secret", "store")
    swarmd("volume", "backup", "shop_web")
    assert first.run("find", "/srv/backups", "-path", "*/snapshots/*")


@pytest.mark.timeout(900)
def test_a_wheel_is_enough_for_https_and_backups(client: Path, tmp_path: Path) -> None:
    with boot_cloud(tmp_path, client, 2) as outside:
        add_hosts(outside)
        deploy_and_back_up(outside)

        first, second = outside.hosts
        later(second, tmp_path)
        tasks = ("docker", "ps", "--quiet", "--filter=label=com.docker.swarm.task")
        containers = first.run(*tasks)
        outside.swarmd(*UPGRADE, f"--package={second.given}/later.deb")
        assert first.run(*tasks) == containers
        await_pages(outside)
        assert not {"bin", "lib"} & set(first.run("ls", "/usr/lib/swarmd").split())


@pytest.mark.timeout(900)
def test_a_newer_wheel_upgrades_the_package(client: Path, tmp_path: Path) -> None:
    (site,) = client.glob("lib/*/site-packages")
    for name in ("swarmd", "swarmd.files"):
        shutil.copytree(site / name, tmp_path / name)  # the command's PYTHONPATH
    module = tmp_path / "swarmd/__init__.py"
    module.write_text(module.read_text().replace(f'"{__version__}"', '"99.0.0"'))
    with boot_cloud(tmp_path, client, 1) as outside:
        swarmd = outside.swarmd
        (host,) = outside.hosts
        swarmd("node", "add", "--subnet", f"{LINKS[0]}.0/24", LOGINS[0])
        assert "Let this host reach PyPI" in swarmd(*UPGRADE, status=1)
        assert __version__ in host.run("swarmd", "--version")

        connect_pypi(host)
        assert "runs swarmd 99.0.0" in swarmd(*UPGRADE)
        assert "99.0.0" in host.run("runuser", "-u", "ops", "--", "swarmd", "--version")
        assert "has swarmd 99.0.0 already" in swarmd(*UPGRADE)

        host.run("apt-get", "purge", "--yes", "swarmd")
        assert "swarmd" not in host.run("ls", "/usr/lib", "/var/cache")
