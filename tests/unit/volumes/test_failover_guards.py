"""Each guard of `volumes.failover` alone keeps a slot from failing over.

A case changes one fact of a swarm whose slot is due.  With its guard taken out, the slot would fail
over after all: so no other guard hides one that is lost.
"""

from collections.abc import Callable, Iterator

import pytest
from msgspec.structs import replace

from swarmd.model.node import Availability, Node
from swarmd.model.service import Order
from swarmd.model.spec import SECOND, Mount, NetworkAttachmentConfig
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.operation import Action, Mode, Operation, Phase
from swarmd.model.storage.volume_record import add_rival
from swarmd.store.entry import PutOperation
from swarmd.store.tables import Tables
from swarmd.store.view import View
from swarmd.volumes import failover
from tests.advice import terminal
from tests.unit.volumes.scene import Scene
from tests.unit.volumes.story import Story

pytestmark = pytest.mark.slow

LABELS = {"swarmd.backup": "@yearly", "swarmd.failover-max-loss": "2h", "swarmd.move-after": "40s"}
HOME = "swarmd.home.db.1"


@pytest.fixture(scope="module")
def lost_home() -> Iterator[View]:
    scene = Scene()
    try:
        with terminal(scene.swarm) as user:
            story = Story(scene, user, LABELS)
            story.back_up()
            story.lose(story.home)
            view = scene.managers[0].daemon.view()
    finally:
        scene.swarm.end()
    return view


class Facts:
    def __init__(self, view: View) -> None:
        self.tables = Tables.of(view)
        self.service = view.service_named("db")
        (self.home,) = (node for node in view.nodes().values() if HOME in node.spec.labels)
        self.other = next(node for node in view.nodes().values() if node.hostname == "h3")
        self.now = self.home.status.since + 60 * SECOND

    def fails_over(self) -> bool:
        changes = failover.plan_failovers(self.tables, self.now).changes
        return any(isinstance(change, PutOperation) for change in changes)

    def change_node(self, node: Node, part: str, **fields) -> None:
        self.tables.put_node(replace(node, **{part: replace(getattr(node, part), **fields)}))

    def change_template(self, **fields) -> None:
        stored = self.tables.current(self.service)
        template = replace(stored.spec.task_template, **fields)
        self.tables.put_spec(replace(stored, spec=replace(stored.spec, task_template=template)))

    def change_container(self, **fields) -> None:
        container = self.tables.spec(self.service).task_template.container_spec
        self.change_template(container_spec=replace(container, **fields))

    def add_mount(self, mount: Mount) -> None:
        mounts = self.tables.spec(self.service).task_template.container_spec.mounts
        self.change_container(mounts=(*mounts, mount))

    def change_backup(self, **fields) -> None:
        operation = self.tables.operations()["db.1/backup"]
        self.tables.put_operation(replace(operation, backup=replace(operation.backup, **fields)))

    def add_operation(self, action: Action, phase: Phase, at: int) -> None:
        self.tables.put_operation(
            Operation(
                action=action, service="db", slot=1, run="r", phase=phase, queued_at=at, since=at
            )
        )


def _add_rival(facts: Facts) -> None:
    (record,) = facts.tables.volumes().values()
    facts.tables.put_volume(add_rival(record, facts.other.id))


def _add_loss(facts: Facts) -> None:
    facts.tables.put_loss(Loss(service="db", slot=1, hostname="h", lost_at=1, node_id="gone"))


#: What changes → the words of the obstacle that it causes.
OBSTACLES: dict[str, tuple[Callable[[Facts], None], str]] = {
    "a loss": (_add_loss, "lost or in doubt"),
    "a rival copy": (_add_rival, "lost or in doubt"),
    "an old backup": (lambda f: f.change_backup(at=f.now - 9000 * SECOND), "lacks more than"),
    "a dump without a command": (lambda f: f.change_backup(mode=Mode.DUMP), "how to load"),
    "a bound folder": (
        lambda f: f.add_mount(Mount(type="bind", source="/srv", target="/srv")),
        "only you can restore",
    ),
    "the host's network": (
        lambda f: f.change_template(networks=(NetworkAttachmentConfig(target="host"),)),
        "a network of its own",
    ),
    "another runtime": (
        lambda f: f.change_container(labels={"swarmd.runtime": "runsc"}),
        "the runtime",
    ),
    "a later import": (
        lambda f: f.add_operation(Action.IMPORT, Phase.DONE, f.home.status.since),
        "is from before",
    ),
    "a new volume": (lambda f: f.add_mount(Mount(source="new", target="/new")), "lacks volume"),
    "a home that has left": (lambda f: f.change_node(f.home, "status", has_left=True), "has left"),
    "a restored swarm": (
        lambda f: setattr(
            f.tables, "cluster", replace(f.tables.cluster, begun_at=f.home.status.since)
        ),
        "restored or recovered",
    ),
    "no fence": (lambda f: f.change_node(f.home, "description", fence_ids=()), "had no fence"),
    "a cancelled restore": (
        lambda f: f.add_operation(Action.RESTORE, Phase.FAILED, f.home.status.since),
        "a user has asked",
    ),
    "a stopped service": (
        lambda f: f.tables.put_service(replace(f.service, order=Order.STOP)),
        "it is stopped",
    ),
}
#: These keep a slot out of `list_failover_slots`, or are decided in place.
EXCLUSIONS: dict[str, Callable[[Facts], None]] = {
    "two homes": lambda f: f.change_node(f.other, "spec", labels={HOME: "yes"}),
    "a drained home": lambda f: f.change_node(f.home, "spec", availability=Availability.DRAIN),
    "a lease that has not ended": lambda f: setattr(f, "now", f.home.status.since + 30 * SECOND),
}


def take_out(patch: pytest.MonkeyPatch, words: str) -> None:
    """Plant the bug that the guard with these words is gone."""
    for name in ("_check_data", "_check_dead_home"):
        check = getattr(failover, name)
        patch.setattr(failover, name, lambda *a, f=check: (t for t in f(*a) if words not in t))
    find_gap = failover._find_gap
    patch.setattr(failover, "_find_gap", lambda *a: "" if words in find_gap(*a) else find_gap(*a))


def test_the_slot_is_due(lost_home: View) -> None:
    assert Facts(lost_home).fails_over()


@pytest.mark.parametrize(("change", "words"), OBSTACLES.values(), ids=OBSTACLES)
def test_one_guard_holds_the_slot(lost_home: View, change, words: str, monkeypatch) -> None:
    change(facts := Facts(lost_home))
    assert not facts.fails_over()
    take_out(monkeypatch, words)
    assert facts.fails_over()


@pytest.mark.parametrize("change", EXCLUSIONS.values(), ids=EXCLUSIONS)
def test_one_fact_excludes_the_slot(lost_home: View, change) -> None:
    change(facts := Facts(lost_home))
    assert not facts.fails_over()
