"""What the host's files say of name servers, and which of them containers reach."""

import os
from pathlib import Path

import pytest

from swarmd.dataplane.dns.upstreams import Upstreams, upstreams
from swarmd.dataplane.nameservers import nameservers

RESOLVED = "# made by dhcp\nsearch lan\nnameserver 127.0.0.53\noptions edns0 trust-ad\n"


@pytest.mark.parametrize(
    ("resolv_conf", "engine", "wanted", "reachable"),
    [
        (RESOLVED, "", Upstreams(("127.0.0.53",), ("edns0", "trust-ad")), ()),
        ("nameserver ::1\nnameserver 192.0.2.53\n", "", Upstreams(("::1", "192.0.2.53")), ("192.0.2.53",)),
        ("nameserver fe80::1%eth0\nnameserver 2001:db8::1", "{}", Upstreams(("fe80::1%eth0", "2001:db8::1")), ()),
        ("nameserver 169.254.169.253\n", "", Upstreams(("169.254.169.253",)), ("169.254.169.253",)),
        ("nameserver\nnameserver lan\nnameserver 192.0.2.1 # one", "", Upstreams(("192.0.2.1",)), ("192.0.2.1",)),
        # As the host's own programs do.
        ("options\n", "", Upstreams(("127.0.0.1",)), ()),
        (RESOLVED, '{"dns": ["192.0.2.7"]}', Upstreams(("192.0.2.7",), ("edns0", "trust-ad")), ("192.0.2.7",)),
        (RESOLVED, '{"dns-opts": ["ndots:2"], "bip": "10.9.0.1/24"}', Upstreams(("127.0.0.53",), ("ndots:2",)), ()),
        (RESOLVED, '{"dns": "no list"}', Upstreams(("127.0.0.53",), ("edns0", "trust-ad")), ()),
        (RESOLVED, "{ no JSON", Upstreams(("127.0.0.53",), ("edns0", "trust-ad")), ()),
    ],
)  # fmt: skip
def test_who_is_asked(
    resolv_conf: str, engine: str, wanted: Upstreams, reachable: tuple[str, ...]
) -> None:
    found = upstreams(resolv_conf, engine)
    assert (found.servers, found.options) == (wanted.servers, wanted.options)
    assert found.reachable == reachable


def test_the_servers_behind_a_resolver_of_the_host_are_for_containers_and_spared() -> None:
    """As on Ubuntu, where resolv.conf names systemd-resolved alone."""
    found = upstreams(RESOLVED, "", "nameserver 10.0.0.53\nnameserver 2001:db8::53\n", "")
    assert found.servers == ("127.0.0.53",), "the node's resolver asks as the host's programs do"
    assert found.reachable == ("10.0.0.53",)
    assert found.needed == ("127.0.0.53", "10.0.0.53", "2001:db8::53")


def test_the_hosts_own_servers_are_spared_when_the_engine_has_others() -> None:
    found = upstreams("nameserver 10.0.0.53\n", '{"dns": ["192.0.2.7"]}')
    assert found.reachable == ("192.0.2.7",)
    assert found.needed == ("192.0.2.7", "10.0.0.53")


def test_files_that_change_come_or_go_are_read_again(tmp_path: Path) -> None:
    resolv_conf = tmp_path / "resolv.conf"
    engine = tmp_path / "daemon.json"
    now = nameservers(resolv_conf, engine, ())
    assert now().servers == ("127.0.0.1",)
    resolv_conf.write_text("nameserver 192.0.2.1\n")
    assert now().servers == ("192.0.2.1",)
    # As DHCP clients write it: another file takes its place.
    (tmp_path / "new").write_text("nameserver 192.0.2.2\n")
    os.replace(tmp_path / "new", resolv_conf)  # noqa: PTH105
    assert now().servers == ("192.0.2.2",)
    engine.write_text('{"dns": ["192.0.2.3"]}')
    assert now().servers == ("192.0.2.3",)
    engine.unlink()
    assert now().servers == ("192.0.2.2",)
