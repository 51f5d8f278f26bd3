"""The overlays' routes beside other programs' rules and routes, in a network namespace."""

import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

pytestmark = pytest.mark.real

ROOT = Path(__file__).parents[3]
PRERM = ROOT / "packaging/deb/prerm"
PRELUDE = """
import subprocess
from swarmd.ingress.balance import IPV4
from swarmd.ingress.overlay_routes import list_bridges, plan_routes
from swarmd.linux.networking import listings
def run(lines):
    return subprocess.check_output(["ip", "-batch", "-"], input=lines, text=True)
def plan():
    bridges = list_bridges(listings.links(), IPV4)
    work = plan_routes(bridges, listings.routes(), listings.rules(), IPV4, ())
    return "\\n".join((*work.additions, *work.removals))
def check():
    run(plan())
    assert not plan()
def device(query):
    return run(f"route get {query}").partition(" dev ")[2].split()[0]
run('''link set lo up
link add swb4096 up type bridge
address add 10.0.0.1/16 dev swb4096
link add eth0 up type bridge
address add 192.0.2.2/24 dev eth0
route add default via 192.0.2.1
link add wg0 up type bridge
route add default dev wg0 table 51820
route add 10.0.0.5 dev swb4096 table 5201
route add default dev swb4096 table 5200
rule add pref 520 fwmark 0x5d000000/0xff000000 lookup 5200''')
check()
UP = "rule add not fwmark 51820 table 51820\\nrule add table main suppress_prefixlength 0"
DOWN = "rule del table 51820\\nrule del table main suppress_prefixlength 0"
PUBLISHED = "10.0.0.5 mark 0x5a000000"
"""


def run(script):
    argv = ["unshare", "--net", "--mount", sys.executable, "-c", PRELUDE + script]
    return subprocess.check_output(argv, text=True, timeout=120).split()


def test_a_full_tunnel_that_starts_later_gets_only_the_hosts_own_traffic():
    script = """
before = listings.rules()
run(UP), check()
print(*map(device, (PUBLISHED, "10.0.0.5 from 10.0.0.1", "192.0.2.7 mark 0x5d000002")))
print(*map(device, ("10.0.0.5", "192.0.2.7")))
run(DOWN), check()
print(listings.rules() == before)
"""
    assert run(script) == ["swb4096", "swb4096", "swb4096", "wg0", "eth0", "True"]


def test_restarts_that_no_check_sees_never_use_up_the_tunnels_numbers():
    script = """
run("rule add pref 12 from 192.0.2.99 lookup 7"), run(UP)
for _ in range(9):
    check(), run(DOWN), run(UP)
    print(device("192.0.2.7"))
"""
    assert run(script) == ["eth0"] * 9


def test_an_administrators_early_rule_keeps_its_precedence():
    script = """
run("rule add pref 100 to 10.0.0.5 lookup 51820\\nrule add pref 200 lookup main"), check()
print(device(PUBLISHED), device("10.0.0.6 mark 0x5a000000"))
"""
    assert run(script) == ["wg0", "swb4096"]


def test_only_a_route_that_rejects_the_whole_subnet_brings_it_back_to_the_main_table():
    script = """
for change in ("add unreachable 10.0.9.9", "add blackhole 10.0.0.0/16", "del blackhole 10.0.0.0/16"):
    run(f"route {change}"), check()
    print(device("10.0.5.20"))
"""
    assert run(script) == ["eth0", "swb4096", "eth0"]


@pytest.mark.parametrize(
    ("version", "printed"),
    [("0.4.0", ["stop", "swarmd.socket", "swarmd.service", "swb4096"]), ("0.10.0", ["eth0"])],
)
def test_the_package_moves_the_routes_back_for_a_version_that_needs_it(tmp_path, version, printed):
    invoke = tmp_path / "deb-systemd-invoke"
    invoke.write_text('#!/bin/sh\necho "$@" >&2\n')
    invoke.chmod(0o755)
    shell = (
        "mount -t tmpfs none /run && mkdir -p /run/systemd/system && "
        f"PATH={tmp_path}:$PATH sh {PRERM} upgrade {version} 2>&1"
    )
    script = f"subprocess.run({shell!r}, shell=True, check=True)\nprint(device('10.0.5.20'))"
    assert run(script) == printed


def test_the_manual_has_the_packages_commands():
    manual = (ROOT / "docs/reference/upgrading.md").read_text()
    commands = textwrap.dedent(manual.partition("**To 0.4.0 or earlier**")[2].split("\n\n")[1])
    assert f"{{\n{textwrap.indent(commands, '  ')}\n}}" in PRERM.read_text()
