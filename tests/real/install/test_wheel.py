"""From a wheel and a git URL to HTTPS and a backup, on hosts like a cloud's.

They have sudo, 1:1 NAT and a limit on logins, and reach no mirror.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import uv

from swarmd import __version__
from swarmd.lib.caches import get_cache_folder
from tests.real.install.helpers.hosts import LINKS, Outside, boot_hosts
from tests.real.install.helpers.package import write
from tests.repository import commit

pytestmark = pytest.mark.real

CHECKOUT = Path(__file__).parents[3]
MIRRORS = CHECKOUT / ".mirrors"
PUBLIC = ("198.51.100.1", "198.51.100.2")
LOGINS = [f"ops@{address}" for address in PUBLIC]
UPGRADE = ("node", "upgrade", "--allow-outage", "h1")
CLOUD_IMAGE = """
ip link del up0
dpkg --install /given/sudo.deb
useradd --create-home --password '*' ops
echo 'ops ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/ops
echo "127.0.1.1 $(hostname)" >>/etc/hosts
mkdir -p /srv/backups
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


@pytest.fixture
def variables(tmp_path: Path) -> dict[str, str]:
    """Those of a user whose uv has a mirror of PyPI, and whose cache has Python and restic."""
    if not (MIRRORS / "fetched").exists():
        pytest.fail(f"nothing in {MIRRORS}: run `make .mirrors/fetched`")
    shutil.copytree(get_cache_folder() / "archives", tmp_path / "cache/swarmd/archives")
    (tmp_path / "uv.toml").write_text(f'no-index = true\nfind-links = ["{MIRRORS}/pypi"]\n')
    return {
        "UV_CONFIG_FILE": f"{tmp_path}/uv.toml",
        "UV_TOOL_DIR": f"{tmp_path}/tools",
        "UV_TOOL_BIN_DIR": f"{tmp_path}/bin",
        "XDG_CACHE_HOME": f"{tmp_path}/cache",
    }


def run_uv(variables: dict[str, str], *args: str) -> None:
    environment = variables | {"PATH": os.defpath, "UV_PYTHON": sys.executable}
    subprocess.run([uv.find_uv_bin(), "--quiet", *args], cwd="/", env=environment, check=True)


@contextlib.contextmanager
def boot_cloud(folder: Path, variables: dict[str, str]) -> Iterator[Outside]:
    with boot_hosts(folder, 2) as outside:
        outside.program = (f"{variables['UV_TOOL_BIN_DIR']}/swarmd",)
        outside.variables = variables
        for host, public, link in zip(outside.hosts, PUBLIC, LINKS, strict=False):
            shutil.copy(MIRRORS / "sudo.deb", host.given)
            host.run("sh", "-ec", CLOUD_IMAGE)
            outside.own.run("sh", "-ec", NAT.format(public=public, private=f"{link}.2"))
        yield outside


def add_hosts(outside: Outside) -> None:
    first, second = outside.hosts
    second.run("sh", "-ec", LIMIT_LOGINS)
    said = outside.swarmd("node", "add", *LOGINS)
    assert f"forms a new swarm, at {PUBLIC[0]}" in said
    assert f"joins ssh://{LOGINS[0]}, at {PUBLIC[1]}" in said
    assert said.count("Building") == 1
    # The shared login may expire during the build.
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


def commit_next_version(folder: Path) -> str:
    """Return the URL of a repository that has this checkout as version 99."""
    for name in ("swarmd", "packaging"):
        shutil.copytree(CHECKOUT / name, folder / name, ignore=shutil.ignore_patterns("*.pyc"))
    for name in ("LICENSE", "README.md", "pyproject.toml", "requirements.lock"):
        shutil.copy(CHECKOUT / name, folder)
    module = (folder / "swarmd/__init__.py").read_text()
    commit(folder, {"swarmd/__init__.py": module.replace(f'"{__version__}"', '"99.0.0"')})
    return f"git+{folder.as_uri()}"


@pytest.mark.timeout(900)
def test_a_wheel_is_enough_for_https_and_backups_and_a_git_url_for_an_upgrade(
    variables: dict[str, str], tmp_path: Path
) -> None:
    run_uv(variables, "build", "--wheel", f"--out-dir={tmp_path}/dist", str(CHECKOUT))
    run_uv(variables, "tool", "install", str(next(tmp_path.glob("dist/*.whl"))))
    with boot_cloud(tmp_path, variables) as outside:
        add_hosts(outside)
        deploy_and_back_up(outside)

        run_uv(variables, "tool", "install", "--reinstall", commit_next_version(tmp_path / "next"))
        first, second = outside.hosts
        tasks = ("docker", "ps", "--quiet", "--filter=label=com.docker.swarm.task")
        containers = first.run(*tasks)
        outside.variables = variables | {"UV_CONFIG_FILE": os.devnull, "UV_OFFLINE": "1"}
        assert "name a mirror" in outside.swarmd(*UPGRADE, status=1)
        assert __version__ in first.run("swarmd", "--version")

        outside.variables = variables
        assert "runs swarmd 99.0.0" in outside.swarmd(*UPGRADE)
        assert first.run(*tasks) == containers
        await_pages(outside)
        assert "99.0.0" in first.run("runuser", "-u", "ops", "--", "swarmd", "--version")
        assert "has swarmd 99.0.0 already" in outside.swarmd(*UPGRADE)
        assert len(list(tmp_path.glob("cache/swarmd/packages/*"))) == 1

        second.run("apt-get", "purge", "--yes", "swarmd")
        assert "swarmd" not in second.run("ls", "/usr/lib")
        assert not [name for name in first.changed("swarmd-") if name.startswith("var/tmp")]
