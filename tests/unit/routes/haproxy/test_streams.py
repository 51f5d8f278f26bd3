"""Which lines of `show sess` count as open requests."""

import asyncio

import pytest

from swarmd.routes.haproxy.streams import list_busy_addresses

AGES = {"0s": True, "1m": True, "1m5s": True, "10m59s": True, "11m1s": False, "1h2m": False}


@pytest.mark.parametrize("age", AGES)
def test_a_request_counts_although_its_connection_was_idle_before(age):
    answers = {
        "show sess": f"0x1: proto=tcpv4 fe=web be=shop srv=s1 ts=00 epoch=0 age={age} calls=2 "
        "rq[f=848000h,i=0,an=8000h] rp[f=80000000h,i=0,an=1a00000h]",
        "show servers state shop": "3 shop 1 s1 10.0.0.7 2 0",
    }
    busy = asyncio.run(list_busy_addresses(lambda lines: asyncio.sleep(0, answers[lines[0]])))
    assert busy == ({"10.0.0.7"} if AGES[age] else set())
