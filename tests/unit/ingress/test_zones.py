"""A task's connections keep their conntrack zone, or their lack of one, when swarmd restarts."""

import pytest
from msgspec.structs import replace

from swarmd.linux.firewall.ruleset import Set, Table
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import Endpoint
from tests.planes import NODES, HostTables, plane

OLD = "10.0.0.101"
NEW = "10.0.0.103"
ZONES = Set("zones", "typeof ether saddr : ct original zone", frozenset())


def tasks(name, *addresses):
    return Set(name, "type ipv4_addr", frozenset(addresses))


def found(*sets):
    return Table("ip swarmd").having(sets)


def running_here(*addresses):
    base = plane()
    ingress, stack = base.networks
    others = [one for one in ingress.endpoints if one.addresses != (OLD,)]
    here = [Endpoint(addresses=(a,), node_id=NODES[0], task_id=TaskID(a)) for a in addresses]
    return replace(base, networks=(replace(ingress, endpoints=(*others, *here)), stack))


@pytest.mark.parametrize(
    ("table", "unzoned"),
    [
        pytest.param(None, set(), id="after a reboot"),
        pytest.param(found(tasks("local", OLD)), {OLD}, id="from a version without zones"),
        pytest.param(found(tasks("local", OLD), ZONES), set(), id="from one with zones for all"),
        pytest.param(
            found(tasks("local", OLD, NEW), tasks("unzoned", OLD), ZONES), {OLD}, id="from this one"
        ),
    ],
)
def test_only_tasks_that_ran_without_zones_stay_without(table, unzoned):
    routed, _ = HostTables(table).of(running_here(OLD, NEW))
    assert routed.sets["unzoned"].elements == unzoned


def test_the_next_task_with_such_an_address_gets_zones():
    tables = HostTables(found(tasks("local", OLD)))
    steps = [tables.of(running_here(*here))[0] for here in ([OLD], [OLD, NEW], [NEW], [NEW, OLD])]
    assert [table.sets["unzoned"].elements for table in steps] == [{OLD}, {OLD}, set(), set()]
