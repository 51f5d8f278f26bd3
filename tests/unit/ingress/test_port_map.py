"""The label that maps ports of a virtual IP; `tests/real/stacks/test_import.py` connects through it."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.ingress.balance import to_addresses
from swarmd.model.settings import PORT_MAP, check_settings, port_map


def test_mapped_ports_come_before_all_others() -> None:
    mapped = port_map({PORT_MAP: "80:8080, 80:53/udp"})
    assert to_addresses("vip", ["10.0.0.1", "10.0.0.2"], mapped).rules[1::2] == (
        "tcp dport 80 dnat to 10.0.0.1:8080",
        "udp dport 80 dnat to 10.0.0.1:53",
        "dnat to 10.0.0.1",
    )


@pytest.mark.parametrize("text", ["80", "0:1", "80:65536", "80:81/icmp", "80:81,80:82", ","])
def test_an_invalid_map_is_refused_and_has_no_effect(text: str) -> None:
    assert port_map({PORT_MAP: text}) == ()
    with pytest.raises(InvalidArgumentError, match="write PORT:TARGET"):
        check_settings({PORT_MAP: text})
