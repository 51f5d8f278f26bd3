"""What is found out by asking."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import dns.message
import pytest

from swarmd.health.doctor import collect
from swarmd.health.doctor.collect import pool_holder, silent, tunnels
from swarmd.health.doctor.echo import connects
from swarmd.health.doctor.facts import Limit, Limits
from swarmd.health.doctor.limits import limits
from tests.virtual import in_virtual_time

ANSWER = b"\0\1 and so on"


class Servers:
    """One that answers, one that answers the second time only, one that never does, one that is not there."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    async def ask(self, packet: bytes, servers: Sequence[str], is_tcp: bool) -> bytes | None:
        (question,) = dns.message.from_wire(packet).question
        assert (question.to_text(), is_tcp) == (". IN NS", False)
        (server,) = servers
        self.asked.append(server)
        is_lost = server == "192.0.2.2" and self.asked.count(server) == 1
        if server == "192.0.2.3" or is_lost:
            await asyncio.sleep(3600)
        return None if server == "192.0.2.4" else ANSWER


@in_virtual_time
async def test_a_name_server_that_never_answers_is_noticed_in_three_seconds() -> None:
    servers = Servers()
    began = asyncio.get_running_loop().time()
    asked = [f"192.0.2.{n}" for n in range(1, 5)]
    assert await silent(asked, servers.ask) == ("192.0.2.3", "192.0.2.4")
    assert asyncio.get_running_loop().time() - began <= 3.1


def test_of_the_tunnel_only_who_never_answers_is_told() -> None:
    dump = (
        "private\tpublic\t51820\toff\n"
        "one\t(none)\t192.0.2.1:51820\tfd73::1/128\t0\t0\t148\toff\n"
        "two\t(none)\t192.0.2.2:51820\tfd73::2/128\t1766400000\t92\t148\toff\n"
        "new\t(none)\t192.0.2.3:51820\tfd73::3/128\t0\t0\t0\toff\n"
    )
    assert tunnels(dump) == ("51820/udp", ("192.0.2.1:51820",))
    assert tunnels("") == ("", ())


async def test_tcp_is_answered_where_a_connection_is_taken_or_refused() -> None:
    server = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    assert await connects("127.0.0.1", port)
    server.close()
    assert await connects("127.0.0.1", port)


@pytest.mark.parametrize(
    ("subnets", "holder"),
    [
        (["10.0.0.0/12", "192.168.0.0/16", "fd00::/8"], ""),
        (["10.0.0.0/8", "10.1.0.0/24"], "10.0.0.0/8"),
        (["10.0.0.0/9", "10.128.0.0/9"], "10.0.0.0/8"),
    ],
)
def test_only_routes_that_leave_no_room_clash_with_the_pool(
    subnets: list[str], holder: str
) -> None:
    assert pool_holder(subnets) == holder


def test_a_host_with_a_public_address_needs_the_tunnels_port_before_it_joins():
    assert collect.foresee_tunnel_port(["10.0.0.2", "198.51.100.7"]) == "51820/udp"
    assert not collect.foresee_tunnel_port(["10.0.0.2", "2001:db8::7"])


@pytest.mark.parametrize(("overflows", "neighbours"), [("00", None), ("0a", Limit(1025, 1024))])
def test_limits_are_read_where_the_kernel_shows_them(
    tmp_path: Path, overflows: str, neighbours: Limit | None
) -> None:
    files = {
        "sys/net/netfilter/nf_conntrack_count": "7\n",
        "sys/net/netfilter/nf_conntrack_max": "8192\n",
        "sys/net/ipv4/neigh/default/gc_thresh3": "1024\n",
        "net/stat/arp_cache": f"entries  allocs table_fulls\n0401 05 00\n0401 06 {overflows}\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert limits(tmp_path) == Limits(connections=Limit(7, 8192), neighbours=neighbours)


def test_the_open_files_of_this_process_are_counted() -> None:
    files = limits().open_files
    assert files is not None
    assert 3 <= files.used < files.most


@pytest.mark.parametrize(
    ("links", "is_found"),
    [
        ({"all": (1, 1), "eth0": (0, 0)}, True),
        ({"all": (0, 1), "eth0": (1, 0)}, True),
        ({"all": (1, 0), "eth0": (1, 0)}, False),
        ({"all": (2, 1), "eth0": (1, 0)}, False),
        ({"all": (1, 1), "eth0": (2, 0), "veth1": (1, 0), "docker0": (1, 0)}, False),
    ],
)
def test_a_strict_filter_counts_only_with_marks(tmp_path, monkeypatch, links, is_found):
    for link, values in links.items():
        (tmp_path / link).mkdir()
        for setting, value in zip(("rp_filter", "src_valid_mark"), values, strict=True):
            (tmp_path / link / setting).write_text(f"{value}\n")
    monkeypatch.setattr(collect, "_LINK_SETTINGS", tmp_path)
    assert collect._has_strict_mark_filter() is is_found
