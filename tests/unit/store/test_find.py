"""What a client means by a reference: an id, a name, the beginning of an id."""

from collections.abc import Callable
from functools import partial

import msgspec
import pytest

from swarmd.errors import AmbiguousError, NotFoundError
from swarmd.model.ids import ServiceID, Version
from swarmd.model.node import NodeDescription, NodeState
from swarmd.model.task import ContainerStatus, Task, TaskState, TaskStatus
from swarmd.store.apply import apply
from swarmd.store.entry import (
    Change,
    Kind,
    PutConfig,
    PutNetwork,
    PutNode,
    PutSecret,
    PutService,
    PutSpec,
    PutTask,
)
from swarmd.store.find import (
    find_container,
    find_network,
    find_node,
    find_payload,
    find_service,
    find_task,
)
from swarmd.store.tables import Tables
from swarmd.store.view import View
from tests.unit.store.helpers.payloads import config, secret
from tests.unit.store.records import entry, network, node, service, stored, task


@pytest.fixture
def tables() -> Tables:
    """Services ab1 and ab2, the latter called like the former's id begins."""
    made = Tables()
    changes: list[Change] = []
    for name in ("ab1", "ab2"):
        changes += [PutSpec(record=stored(name, 1)), PutService(record=service(name, 1))]
    changes += [PutTask(record=task(name, "ab1")) for name in ("tt1", "tt2", "x1")]
    changes += [PutNetwork(record=network("ab1"))]
    for name, host in (("ab1", "alpha"), ("cd1", "alpha"), ("cd2", "beta")):
        described = msgspec.structs.replace(node(name), description=NodeDescription(hostname=host))
        changes.append(PutNode(record=described))
    apply(made, Version(1), entry(*changes))
    return made


def test_a_full_id_matches_first(tables: Tables) -> None:
    twin = msgspec.structs.replace(service("zz1", 1), name="ab1")
    spec = msgspec.structs.replace(stored("zz1", 1), service_id=ServiceID("zz1"))
    apply(tables, Version(2), entry(PutSpec(record=spec), PutService(record=twin)))
    assert find_service(tables, "ab1").id == "ab1"


def test_an_exact_name_matches_second(tables: Tables) -> None:
    """Who removes `a` does not mean `A`, although there cannot be both."""
    apply(
        tables,
        Version(2),
        entry(PutSecret(record=secret("s1", "Pw")), PutConfig(record=config("c1", "Site"))),
    )
    for find, identity, name in (
        (find_service, "ab1", "Name-ab1"),
        (find_network, "ab1", "net-ab1"),
        (find_node, "cd2", "beta"),
        (partial(find_payload, kind=Kind.SECRET), "s1", "Pw"),
        (partial(find_payload, kind=Kind.CONFIG), "c1", "Site"),
    ):
        assert find(tables, reference=name).id == identity
        with pytest.raises(NotFoundError):
            find(tables, reference=name.swapcase())


def test_a_secret_s_name_leads_to_its_newest_revision_and_an_id_to_any(tables: Tables) -> None:
    old = secret("s1", revision=1)
    new = secret("s2", revision=2)
    apply(tables, Version(2), entry(PutSecret(record=old), PutSecret(record=new)))
    assert find_payload(tables, Kind.SECRET, "pw").id == "s2"
    assert find_payload(tables, Kind.SECRET, "s1").id == "s1"


def test_an_id_prefix_matches_last(tables: Tables) -> None:
    assert find_network(tables, "a").id == "ab1"
    assert find_task(tables, "x").id == "x1"
    assert find_task(tables, "tt2").id == "tt2"
    assert find_node(tables, "ab").id == "ab1"


def test_an_ambiguous_id_prefix_is_rejected(tables: Tables) -> None:
    with pytest.raises(AmbiguousError, match=r"service ab is ambiguous \(2 matches found\)"):
        find_service(tables, "ab")
    with pytest.raises(AmbiguousError, match=r"task t is ambiguous \(2 matches found\)"):
        find_task(tables, "t")


def test_nodes_may_have_the_same_host_name(tables: Tables) -> None:
    """Cloned machines do."""
    assert find_node(tables, "beta").id == "cd2"
    with pytest.raises(AmbiguousError, match=r"node alpha is ambiguous \(2 matches found\)"):
        find_node(tables, "alpha")


def test_a_shared_host_name_resolves_to_the_node_that_is_not_down(
    tables: Tables,
) -> None:
    gone = tables.node("ab1")
    status = msgspec.structs.replace(gone.status, state=NodeState.DOWN)
    gone = msgspec.structs.replace(gone, status=status)
    apply(tables, Version(2), entry(PutNode(record=gone)))
    assert find_node(tables, "alpha").id == "cd1"


@pytest.mark.parametrize("reference", ["nope", ""])
@pytest.mark.parametrize("find", [find_service, find_network, find_node, find_task])
def test_a_not_found_error_names_the_reference(
    tables: Tables, find: Callable[[View, str], object], reference: str
) -> None:
    with pytest.raises(NotFoundError, match=f"{reference} not found"):
        find(tables, reference)


def contained(name: str, container: str, state: TaskState, slot: int = 1) -> Task:
    status = TaskStatus(state=state, container=ContainerStatus(container_id=container))
    return msgspec.structs.replace(task(name, "ab1"), slot=slot, status=status)


@pytest.mark.parametrize(
    ("reference", "found"),
    [
        ("Name-ab1.1.tt1", "tt1"),
        ("Name-ab1.1", "tt2"),
        ("Name-ab1.2", "x1"),
        ("abc2", "tt2"),
        ("abc3", "x1"),
        ("abc", None),
        ("", None),
        ("tt1", None),
        ("Name-ab1", None),
        ("Name-ab1.3", None),
        ("name-ab1.1", None),
        ("Name-ab2.1.tt1", None),
        ("x.tt1", None),
    ],
)
def test_a_container_is_found_by_id_name_or_slot(
    tables: Tables, reference: str, found: str | None
) -> None:
    """Not by its task's id: that goes on meaning the task."""
    tasks = (
        contained("tt1", "abc1", TaskState.FAILED),
        contained("tt2", "abc2", TaskState.RUNNING),
        contained("x1", "abc3", TaskState.SHUTDOWN, slot=2),
    )
    apply(tables, Version(2), entry(*(PutTask(record=one) for one in tasks)))
    meant = find_container(tables, reference)
    assert (meant.id if meant else None) == found
