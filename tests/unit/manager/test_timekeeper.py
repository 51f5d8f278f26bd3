"""Wrong clocks in a simulated swarm, and the reset of its time."""

from collections.abc import Iterator

import msgspec
import pytest

from swarmd.ca.former import is_former_manager
from swarmd.ca.issue import BACK_DATE
from swarmd.model.cluster import HOUR
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND
from swarmd.sim.fakes.chance import EPOCH
from swarmd.sim.world import Machine
from swarmd.store.apply import snapshot
from swarmd.store.rows import ROWS
from tests.advice import find_commands
from tests.unit.advice.conftest import Site, site  # noqa: F401 - a fixture

# ruff: noqa: F811

pytestmark = pytest.mark.slow

DAY_S = 86_400
RESET = "swarmd swarm reset-time"


def measure_error_s(site: Site) -> float:
    """How far the worst manager's cluster time is from the true time."""
    times = [machine.manager.store.now() for machine in site.world.live() if machine.manager]
    return max(abs((time - EPOCH) / SECOND - site.swarm.loop.now) for time in times)


def restart(site: Site, offsets_s: dict[Machine, float]) -> None:
    """Their daemons start together with wrong clocks, which are corrected seconds later."""
    for machine, offset_s in offsets_s.items():
        site.stop(machine)
        machine.host.clock.set_wall(offset_s)
    for machine in offsets_s:
        site.swarm.loop.call_soon(site.world.revive, machine)
    site.user.wait(4)
    for machine in offsets_s:
        machine.host.clock.set_wall(0)


def find_later(value: object, limit: int, name: str = "") -> Iterator[str]:
    """The names of all fields with a number beyond the limit."""
    if isinstance(value, msgspec.Struct):
        for field, item in msgspec.structs.asdict(value).items():
            yield from find_later(item, limit, f"{type(value).__name__}.{field}")
    elif isinstance(value, tuple | list | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from find_later(item, limit, name)
    elif isinstance(value, int) and value > limit:
        yield name


def test_one_wrong_clock_moves_nothing_and_is_named(site: Site) -> None:
    first, second, third = machines = site.form(managers=3)
    restart(site, {second: 30 * DAY_S})
    site.user.ok(first, "swarmd swarm transfer-leadership h2")
    second.host.clock.set_wall(3 * 3600)
    site.check(second, managers=3)
    site.user.wait(30)
    assert measure_error_s(site) < 1
    assert "the clock of h2 is 3h0m0s ahead of" in site.user.ok(first, "swarmd status")
    assert "nothing to reset" in site.user.ok(first, RESET)
    third.host.clock.set_wall(-3600)
    assert "no majority" in site.user.refused(first, RESET)

    # After a full stop, whoever leads first has a wrong clock in one of the rounds.
    for offsets_s in ((DAY_S, 0, -DAY_S), (-DAY_S, DAY_S, 0), (0, -DAY_S, DAY_S)):
        restart(site, dict(zip(machines, offsets_s, strict=True)))
        site.check(first, managers=3)
        assert measure_error_s(site) < 1


def test_a_reset_corrects_all_that_was_stored_while_the_time_was_ahead(site: Site) -> None:
    first, second, third = machines = site.form(managers=3, flags="--sticky --route a.test:80")
    user = site.user

    def view():
        return first.daemon.view()  # the daemon changes

    user.ok(first, "swarmd token create --role read --ttl 8h old")
    (old,) = view().cluster.tokens
    founded_at = view().cluster.meta.created_at
    restart(site, dict.fromkeys(machines, 9 * DAY_S))
    user.ok(first, "swarmd token create --role read --ttl 1h new")
    user.ok(
        first,
        "swarmd service create -d --name job --mode replicated-job --constraint node.id==x --concurrency replace --schedule '* * * * *' busybox",
    )
    user.ok(first, "swarmd service update -d --force db")
    user.wait(20)
    tasks = set(view().tasks_on(second.node_id))
    status = user.ok(first, "swarmd status")
    assert "the swarm's time is 216h0m0s ahead" in status
    assert "the clock of" not in status
    site.stop(third)  # it learns of the reset from the log
    (dry_run,) = (command for command in find_commands(status) if RESET in command)
    assert "was set back by 21" in user.follow(second, user.ok(first, dry_run))
    site.start(third)
    site.check(third, managers=3)

    assert measure_error_s(site) < 1.5
    now = first.host.clock.wall()
    tokens = {token.name: token for token in view().cluster.tokens}
    assert (tokens["old"], view().cluster.meta.created_at) == (old, founded_at)
    assert now < tokens["new"].expires_at < now + HOUR
    records = [list(row.each(view())) for row in ROWS]
    events = [
        c.events() for log in (view().object_history, view().task_history) for c in log.chunks()
    ]
    later = set(find_later([records, events], now + 9 * HOUR))
    assert later == {"Node.certificate_expires_at", "TimeReset.at"}
    assert "time set back by" in user.ok(first, "swarmd history")
    runs = view().service_named("job").job.iteration
    user.wait_until(lambda: view().service_named("job").job.iteration > runs, 65)
    user.wait(6)
    assert "swarm's time" not in user.run(first, "swarmd status").out
    assert set(view().tasks_on(second.node_id)) == tasks
    assert len({b"".join(snapshot(machine.daemon.view())) for machine in machines}) == 1


def test_what_follows_a_reset_overrules_what_nodes_kept_from_before(site: Site) -> None:
    first, second, third = site.form(managers=1)
    user = site.user
    label = home_label("db", 1)
    restart(site, {first: 30 * DAY_S})
    user.ok(first, "swarmd swarm init --force-new-cluster")
    # Cluster time goes on from the last entry, and refuses moves until it has passed the recovery.
    view = first.daemon.view()
    user.wait(max(0, view.cluster.restored_at - view.time) / 1e9)
    user.ok(first, "swarmd node promote h3")
    site.check(first, managers=2)
    user.ok(first, "swarmd volume move db.1 h3")
    before = first.daemon.view()
    node = third.daemon.node
    issued_at = node._ports.crypto.facts(node.identity.certificate).not_before + BACK_DATE

    user.ok(first, RESET)
    user.ok(first, "swarmd node demote h3")
    user.ok(first, "swarmd volume move db.1 h2")
    site.check(first, managers=1)
    after = first.daemon.view()
    assert is_former_manager(third.node_id, issued_at, after.cluster.demoted)
    left, back = (view.node(second.node_id).home_changes[label] for view in (before, after))
    assert left.at < back.at
    user.ok(first, "swarmd node promote h3")
    site.check(first, managers=2)
    assert measure_error_s(site) < 1.5


def test_a_step_forward_ends_no_lease(site: Site) -> None:
    first, second, _ = machines = site.form(managers=1, flags="--sticky --move-after 10m")
    site.swarm.cut_off(second)
    site.wait_until_down(first, second.node_id)
    for machine in machines:
        machine.host.clock.set_wall(DAY_S)
    assert "was set forward by 2" in site.user.ok(first, RESET)
    site.user.wait(30)
    assert abs(first.daemon.now() - first.host.clock.wall()) < SECOND
    assert site.find_hosts() == [second]


def test_a_ca_of_routes_that_is_dated_in_the_future_is_replaced(site: Site) -> None:
    first = site.swarm.first
    user = site.user
    restart(site, {first: DAY_S})
    user.ok(first, "swarmd service create -d --replicas 0 --route a.test:80 busybox")
    user.wait(3)
    old_ca = user.ok(first, "swarmd route ca")
    old_table = first.host.proxy.table
    warning = user.run(first, RESET).err
    user.wait_until(lambda: first.host.proxy.table.certificates != old_table.certificates, 10)
    assert user.follow(first, warning) != old_ca
