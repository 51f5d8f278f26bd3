"""Tasks come and go by commands, as long as a backend has free slots."""

import pytest

from swarmd.routes.haproxy.slots import Slots

STATE = """1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight
4 web.1f 1 t0 10.0.0.5 2 0 256
4 web.1f 2 t1 127.0.0.1 0 5 1
4 web.1f 3 t2 10.0.0.6 2 4 256
4 web.1f 4 asleep 127.0.0.1 2 0 1
"""


def test_a_new_task_comes_before_the_old_one_goes():
    slots = Slots(STATE, "/f")
    assert slots.follow({"web": {"10.0.0.5": None, "10.0.0.6": None}}) == []
    assert slots.follow({"web": {"10.0.0.6": 20, "10.0.0.7": None}}) == [
        "set server web.1f/t2 weight 64",
        "set server web.1f/t1 addr 10.0.0.7",
        "set server web.1f/t1 weight 256",
        "set server web.1f/t1 state ready",
        "set server web.1f/t0 state maint",
    ]
    assert slots.has_room


def test_without_room_the_old_tasks_still_leave():
    slots = Slots(STATE, "/f")
    commands = slots.follow({"web": {f"10.0.1.{number}": None for number in range(4)}})
    assert [one.split()[2] for one in commands if "maint" in one] == ["web.1f/t0", "web.1f/t2"]
    assert not slots.has_room
    assert len(slots.follow({})) == 3
    assert slots.has_room


SPLIT = STATE.replace(" t", " s").replace("10.0.0.6 2 4", "127.0.0.1 0 5")
OLD = "10.0.0.5"
NEW = "10.0.0.7"


def test_a_canary_starts_and_takes_over_by_commands_that_leave_no_gap():
    slots = Slots(SPLIT, "/f")
    slots.follow({"web": {OLD: None}})
    assert slots.follow({"web": {OLD: None, NEW: 10}}) == [
        f"set server web.1f/s1 addr {NEW}",
        "set server web.1f/s1 weight 0",
        "set server web.1f/s1 state ready",
        "set map /f/web.1f.map 0 s1",
        "set map /f/web.1f.map count 1",
        "set map /f/web.1f.map share 10",
    ]
    assert slots.follow({"web": {NEW: None}}) == [
        "set server web.1f/s1 weight 256",
        "set map /f/web.1f.map count 0",
        "set map /f/web.1f.map share 0",
        "set server web.1f/s0 state maint",
    ]


def test_a_new_swarmd_does_not_trust_the_map_of_a_running_proxy():
    assert "set map /f/web.1f.map count 0" in Slots(SPLIT, "/f").follow({"web": {OLD: None}})


def test_an_attempt_that_another_task_had_to_answer_is_an_error():
    columns = "hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,econ,eresp,wretr,wredis"
    answer = f"""# pxname,svname,{columns},
web.1f,s0,0,10,0,2,1,0,0,0,0,3,

# table: web.1f, type: string, size:65536, used:2
0x1: key=s0.1 use=0 exp=0 shard=0 http_req_cnt=13
0x2: key=s1.0 use=0 exp=0 http_req_cnt=7
"""
    (sample,) = Slots(SPLIT, "/f/2").samples("web.1f", answer)
    assert (sample.address, sample.requests, sample.errors) == (OLD, 16, 4)
    assert (sample.slot, sample.times[:3]) == ("2/web.1f/s0", (0, 13, 0))


@pytest.mark.parametrize("row", ["10,0,0,0,0,0", "10,4,0,0,6,0"], ids=["WebSockets", "early hints"])
def test_a_request_counts_once_whatever_its_interim_answers(row: str):
    columns = "stot,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other"
    answer = f"# pxname,svname,{columns},\nweb.1f,s0,10,{row},\n"
    (sample,) = Slots(SPLIT, "/f/2").samples("web.1f", answer)
    assert sample.requests == 10


def test_a_dropped_request_and_an_answer_that_broke_off_each_count_once():
    columns = "hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,dresp,eresp,srv_abrt"
    answer = f"# pxname,svname,{columns},\nweb.1f,s0,0,10,0,0,0,0,3,4,1,\n"
    (sample,) = Slots(SPLIT, "/f/2").samples("web.1f", answer)
    assert sample.errors == 3 + 1


@pytest.mark.parametrize(("slot", "expected"), [("s0", (41, 30, 1)), ("p0", (11, 0, 1))])
def test_the_4xx_of_a_preview_count_for_nothing(slot: str, expected: tuple[int, int, int]):
    columns = "hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other"
    answer = f"# pxname,svname,{columns},\nweb.1f,{slot},0,10,0,30,1,0,\n"
    (sample,) = Slots(f"4 web.1f 1 {slot} {OLD} 2 0 256", "/f/2").samples("web.1f", answer)
    assert (sample.requests, sample.client_errors, sample.errors) == expected
