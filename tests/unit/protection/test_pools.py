"""Pools follow their data, or are named in time, with advice that helps."""

import itertools

import pytest

from swarmd.sim.fakes.pool import SimPoolMaker, write_data
from swarmd.sim.world import Machine
from swarmd.volumes.lookups import describe_full_pool
from tests.advice import find_commands
from tests.unit.protection.conftest import PROTECT, Blog

pytestmark = pytest.mark.slow

GIB = 1 << 30
_numbers = itertools.count()


def add_rows(blog: Blog, count: int, size_bytes: int = GIB) -> list[str]:
    """No write may fail."""
    rows = []
    for _ in range(count):
        engine = blog.find_host("db").engine
        rows.append(write_data(engine, "blog_data", f"row {next(_numbers)}", size_bytes))
        assert rows[-1]
        blog.user.wait(3)
    return rows


def find_mirror(blog: Blog) -> Machine:
    (mirror,) = blog.view.mirrors().values()
    return next(host for host in blog.world.machines if host.node_id == mirror.target)


def read_status(blog: Blog) -> str:
    blog.user.wait(40)
    return blog.user.run(blog.swarm.first, "swarmd status").out


def follow_status(blog: Blog) -> None:
    lines = blog.user.run(blog.swarm.first, "swarmd status").out.splitlines()
    blog.user.follow(blog.swarm.first, "\n".join(line for line in lines if " To " in line))


def test_data_outgrows_its_first_pool_tenfold_and_returns_from_a_dead_host(blog: Blog) -> None:
    assert "It leaves a fifth of its disk free" in blog.run(PROTECT)
    assert {host.engine.pool_bytes for host in blog.world.machines} == {3 * GIB}
    home = blog.find_host("db")
    mirror = find_mirror(blog)
    (third,) = (host for host in blog.world.machines if host not in (home, mirror))
    rows = add_rows(blog, 30)
    assert "Nothing is wrong" in read_status(blog)
    assert min(home.engine.pool_bytes, mirror.engine.pool_bytes) > 60 * GIB
    assert third.engine.pool_bytes == 3 * GIB
    blog.lose(home)
    assert set(rows) <= set(blog.read("db", "data"))
    assert mirror is blog.find_host("db")
    blog.user.wait_until(lambda: any(rows[-1] in d for d in third.engine.directories.values()))


def test_large_data_enters_new_pools_and_is_restored_there(blog: Blog) -> None:
    rows = add_rows(blog, 1, 20 * GIB)
    blog.run(PROTECT)
    assert "Nothing is wrong" in read_status(blog)
    blog.run("swarmd volume restore blog_db")
    assert rows[0] in blog.read("db", "data")


def test_a_given_size_stays_until_the_advice_of_status_is_followed(blog: Blog) -> None:
    assert "grows only by" in blog.run(f"{PROTECT} --pool-size 10G")
    add_rows(blog, 7)
    status = read_status(blog)
    for host in (blog.find_host("db"), find_mirror(blog)):
        assert f"the pool of {host.name} is 70% full" in status
        assert host.engine.pool_bytes == 10 * GIB
    assert "--old-copies" not in status
    follow_status(blog)
    assert "Nothing is wrong" in read_status(blog)
    assert "has not grown" in blog.run("swarmd volume pool grow h2")
    assert "of 40GiB are free" in blog.run("swarmd volume pool grow h2 --size 40G")
    assert "cannot shrink" in blog.run("swarmd volume pool grow h2 --size 30G", 1)
    assert "cannot shrink" in blog.run("swarmd volume pool grow h2 --size 0", 1)
    assert "not found" in blog.run("swarmd volume pool grow h9", 1)
    blog.lose(blog.world.machines[2])
    assert "h3 is down" in blog.run("swarmd volume pool grow h3", 1)


def test_a_full_pool_is_named_by_explain_and_by_protect(blog: Blog) -> None:
    blog.run(f"{PROTECT} --pool-size 2G")
    home = blog.find_host("db")
    assert describe_full_pool(blog.view, home.node_id) == ""
    add_rows(blog, 1, 2 * GIB - (1 << 20))
    assert write_data(home.engine, "blog_data", "too much", 2 << 20) is None
    blog.user.wait(120)
    assert describe_full_pool(blog.view, home.node_id) == "the pool of h2 is full"
    explained = " ".join(blog.run("swarmd service explain blog_web").split())
    assert "may fail, because the pool of h2 is full" in explained
    refusal = blog.run("swarmd protect -y", 1)
    assert "the pool in which h2 keeps mirrored data is full" in refusal
    blog.user.follow(blog.swarm.first, refusal)
    add_rows(blog, 1)
    # The mirror's pool is not full, but too small for the next copy.
    blog.user.wait(20)
    (mirror,) = blog.view.mirrors().values()
    blog.user.follow(blog.swarm.first, mirror.problem)
    blog.survive()


def test_a_pool_stops_at_the_reserve_and_goes_on_when_there_is_room(blog: Blog) -> None:
    blog.run(PROTECT)
    engine = blog.find_host("db").engine
    engine.other_bytes = 70 * GIB
    add_rows(blog, 6)
    status = read_status(blog)
    assert engine.pool_bytes == 10 * GIB
    assert "the pool of h2 is 60% full" in status
    assert "its disk keeps 20GiB for the engine. Free space on that disk" in status
    assert "pool grow" not in status
    assert "Only with --size" in blog.run("swarmd volume pool grow h2", 1)
    engine.other_bytes = 0
    assert "Nothing is wrong" in read_status(blog)


def test_a_device_is_named_and_filled_once_it_is_larger(blog: Blog) -> None:
    blog.run(f"{PROTECT} --pool-device h2=/dev/sdb")
    for host in blog.world.machines:
        host.engine.disk_bytes = 1000 * GIB
    add_rows(blog, 1, 70 * GIB)
    status = read_status(blog)
    assert "the pool of h2 is 70% full" in status
    command = find_commands(status)[0]
    assert "enlarge that first" in blog.run(command, 1)
    blog.find_host("db").engine.pool_slack_bytes = 100 * GIB
    blog.run(command)
    assert "Nothing is wrong" in read_status(blog)


def test_a_growth_is_finished_after_a_crash(blog: Blog) -> None:
    blog.run(PROTECT)
    host = find_mirror(blog)
    write_data(blog.find_host("db").engine, "blog_data", "a large row", 2 * GIB)
    for _ in range(3000):
        if host.engine.pool_slack_bytes:
            break
        blog.user.wait(0.001 if host.engine.pool_goal_bytes else 0.01)  # a step may be very short
    goal = host.engine.pool_goal_bytes
    blog.stop(host, power=True)
    assert host.engine.pool_bytes < goal
    blog.start(host)
    blog.user.wait_until(lambda: host.engine.pool_bytes == goal)
    blog.survive()


def test_a_failing_growth_is_reported(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_args: object) -> None:
        raise OSError("File too large")

    blog.run(PROTECT)
    with monkeypatch.context() as patch:
        patch.setattr(SimPoolMaker, "grow", fail)
        add_rows(blog, 2)
        assert "it has not grown: File too large" in read_status(blog)
    assert "Nothing is wrong" in read_status(blog)
