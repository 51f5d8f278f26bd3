"""Tasks come and go by commands, as long as a backend has free slots."""

from swarmd.haproxy.slots import Slots

STATE = """1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight
4 web.1f 1 t0 10.0.0.5 2 0 1
4 web.1f 2 t1 127.0.0.1 0 5 1
4 web.1f 3 t2 10.0.0.6 2 4 1
4 web.1f 4 asleep 127.0.0.1 2 0 1
"""


def test_a_new_task_comes_before_the_old_one_goes():
    slots = Slots(STATE)
    assert slots.follow({"web": {"10.0.0.5": 1, "10.0.0.6": 1}}) == []
    assert slots.follow({"web": {"10.0.0.6": 9, "10.0.0.7": 2}}) == [
        "set server web.1f/t2 weight 9",
        "set server web.1f/t1 addr 10.0.0.7",
        "set server web.1f/t1 weight 2",
        "set server web.1f/t1 state ready",
        "set server web.1f/t0 state maint",
    ]
    assert slots.has_room


def test_without_room_the_old_tasks_still_leave():
    slots = Slots(STATE)
    commands = slots.follow({"web": {f"10.0.1.{number}": 1 for number in range(4)}})
    assert [one.split()[2] for one in commands if "maint" in one] == ["web.1f/t0", "web.1f/t2"]
    assert not slots.has_room
    assert len(slots.follow({})) == 3
    assert slots.has_room
