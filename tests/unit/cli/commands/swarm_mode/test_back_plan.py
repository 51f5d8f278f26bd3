"""The way back to Docker's swarm: where each slot starts, what is refused, and what is undone."""

import pytest

from swarmd.cli.commands.swarm_mode._back_plan import check_host, check_nodes
from swarmd.cli.commands.swarm_mode._placing import has_strayed, plan_rounds
from swarmd.cli.commands.swarm_mode._record import Placement
from swarmd.model.storage.volumes import REPLICA_SUFFIX, expand_slot
from tests.unit.cli.commands.swarm_mode.helpers.listed import (
    GLOBAL,
    JOB,
    bind,
    list_places,
    volume,
)
from tests.unit.daemon.helpers.arrival import make_id


@pytest.fixture
def record(swarm):
    """Of a move with a database on h2, and a service without data on h3."""
    swarm.add_service("blog_db", volume("data"), image="db:1")
    swarm.add_task("blog_db.1", "h2")
    swarm.add_service("blog_web")
    swarm.add_task("blog_web.1", "h3")
    swarm.add_payload("secrets", "key")
    swarm.add_payload("configs", "conf", Data="AA==")
    return swarm.move()


def make_plan(swarm, record):
    plan = swarm.plan_back(record)
    assert list(plan.refusals) == []
    return plan


def get_text(swarm, record):
    return "\n".join(make_plan(swarm, record).lines)


def get_refusal(swarm, record):
    (refusal,) = swarm.plan_back(record).refusals
    return refusal


def get_container(swarm, name):
    return swarm.service(name)["Spec"]["TaskTemplate"]["ContainerSpec"]


def test_an_unchanged_swarm_returns_as_it_came(swarm, record):
    plan = make_plan(swarm, record)
    assert list_places(plan.record) == {"blog_db": (1, ["h2"])}
    assert plan.record.running == {make_id("blog_db"): 1, make_id("blog_web"): 1}
    text = get_text(swarm, record)
    assert "blog_db starts on h2" in text
    assert "valid until 2026-05-30" in text
    assert "undone" not in text


@pytest.mark.parametrize("days_later", [89.999, 90, 400])
def test_dockers_certificates_have_expired(swarm, record, days_later):
    assert list(swarm.plan_back(record, 89).refusals) == []
    (refusal,) = swarm.plan_back(record, days_later).refusals
    assert "expired on 2026-05-30" in refusal


def test_the_engines_restart_would_delete_a_container(swarm, record):
    swarm.add_container("h2", "shell", HostConfig={"AutoRemove": True})
    assert "Container shell on h2 was started with --rm" in get_refusal(swarm, record)


# ---- nodes


def test_a_node_that_has_joined_since_must_leave_first(swarm, record):
    assert list(check_nodes(record, swarm.lists["nodes"])) == []
    swarm.add_node("h4")
    (refusal,) = check_nodes(record, swarm.lists["nodes"])
    assert f"`swarmd node drain --move-data {make_id('h4')}`" in refusal


def test_a_node_is_down(swarm, record):
    swarm.node("h3")["Status"]["State"] = "down"
    (refusal,) = check_nodes(record, swarm.lists["nodes"])
    assert "Node h3 is down" in refusal


@pytest.mark.parametrize(
    ("managers", "gone", "has_quorum"), [(2, 1, False), (3, 1, True), (3, 2, False), (4, 2, False)]
)
def test_docker_needs_most_of_its_managers(swarm, managers, gone, has_quorum):
    names = [f"h{number}" for number in range(4, 3 + managers)]
    for name in names:
        swarm.add_node(name, "manager")
    record = swarm.move()
    for name in names[:gone]:
        swarm.remove_node(name)
    refusals = list(check_nodes(record, swarm.lists["nodes"]))
    assert ["no quorum without h4" in refusal for refusal in refusals] == (
        [] if has_quorum else [True]
    )


def test_a_worker_that_is_gone_takes_no_part(swarm, record):
    swarm.remove_node("h3")
    assert list(check_nodes(record, swarm.lists["nodes"])) == []
    assert [node.hostname for node in make_plan(swarm, record).record.nodes] == ["h1", "h2"]
    assert "removed: node h3" in get_text(swarm, record)


HOSTS = {
    "with live-restore": {"LiveRestoreEnabled": True},
    "with firewall-backend": {
        "FirewallBackend": {"Driver": "nftables+firewalld"},
        "ServerVersion": "29.9.1",
    },
    "knows h1 as 192.0.2.1:": {"Swarm": {"NodeID": make_id("h1"), "NodeAddr": "192.0.2.9"}},
    "run `swarmd front on`": {"Swarm": {}},
}


@pytest.mark.parametrize(("words", "info"), HOSTS.items(), ids=HOSTS)
def test_dockers_swarm_would_not_start_on_a_changed_host(swarm, record, words, info):
    swarm.facts["h1"]["has_set_aside_swarm"] = True
    assert list(check_host(record.nodes[0], swarm.list_hosts()[0])) == []
    swarm.facts["h1"]["info"] |= info
    (refusal,) = check_host(record.nodes[0], swarm.list_hosts()[0])
    assert words in refusal


def test_a_current_engine_may_keep_nftables(swarm, record):
    swarm.facts["h1"]["has_set_aside_swarm"] = True
    info = {"FirewallBackend": {"Driver": "nftables"}, "ServerVersion": "29.10.0-rc.1"}
    swarm.facts["h1"]["info"] |= info
    assert list(check_host(record.nodes[0], swarm.list_hosts()[0])) == []


# ---- data


def test_a_slot_returns_to_the_host_where_it_ran_last(swarm, record):
    swarm.stop_tasks()
    swarm.add_task("blog_db.1", "h3")
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (1, ["h3"])}
    swarm.stop_tasks()
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (1, ["h3"])}


def test_a_sticky_slot_returns_to_its_home_although_no_task_has_run_there(swarm, record):
    swarm.stop_tasks()
    swarm.give_home("blog_db.1", "h3")
    assert "blog_db.1 is not at its data" in get_refusal(swarm, record)
    swarm.add_volume("h3", "data")
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (1, ["h3"])}


def test_the_home_of_a_slot_is_gone(swarm, record):
    swarm.give_home("blog_db.1", "h2")
    swarm.stop_tasks()
    swarm.remove_node("h2")
    assert "`swarmd service explain blog_db`" in get_refusal(swarm, record)


def test_no_container_tells_which_copy_of_a_volume_a_slot_had(swarm, record):
    swarm.stop_tasks()
    swarm.facts["h2"]["inventory"].containers.clear()
    assert "blog_db.1 is not at its data" in get_refusal(swarm, record)


def test_a_service_with_data_keeps_its_replicas_and_mounts(swarm, record):
    swarm.service("blog_db")["Spec"]["Mode"] = {"Replicated": {"Replicas": 2}}
    mounts = [volume("other"), bind("/srv/files")]
    get_container(swarm, "blog_db")["Mounts"] = mounts
    swarm.stop_tasks()
    swarm.add_task("blog_db.1", "h3")
    swarm.add_task("blog_db.2", "h1")
    planned = make_plan(swarm, record).record
    assert list_places(planned) == {"blog_db": (2, ["h3", "h1"])}
    assert list(planned.placements[0].mounts) == mounts


def test_the_numbers_of_slots_have_gaps(swarm, record):
    get_container(swarm, "blog_db")["Mounts"] = [volume("data-{{.Task.Slot}}")]
    swarm.lists["tasks"].clear()
    swarm.add_task("blog_db.3", "h2")
    swarm.add_volume("h2", "data-1")
    assert "`swarmd service scale blog_db=3`" in get_refusal(swarm, record)


def test_an_anonymous_volume_that_the_move_has_named_returns_by_that_name(swarm, record):
    named = volume(f"blog_at.web.pages{REPLICA_SUFFIX}", "/pages")
    get_container(swarm, "blog_web")["Mounts"] = [named]
    swarm.add_volume("h3", "blog_at.web.pages")
    planned = make_plan(swarm, record).record
    assert list_places(planned)["blog_web"] == (1, ["h3"])
    assert planned.placements[1].mounts == (named,)
    (line,) = (line for line in make_plan(swarm, record).lines if "next deployment" in line)
    assert "blog_at.web.pages" in line
    assert "{{" not in line


def test_an_anonymous_volume_from_after_the_move_gets_a_name(swarm, record):
    swarm.stop_tasks()
    swarm.add_task("blog_web.1", "h1", anonymous=["/pages"])
    planned = make_plan(swarm, record).record
    (named,) = planned.shutdowns[make_id("h1")].named_volumes
    (mount,) = planned.placements[1].mounts
    assert named.anonymous_name == "anonymous-blog_web.1-h1/pages"
    assert (expand_slot(mount["Source"], 1), mount["Target"]) == (named.name, "/pages")
    assert list_places(planned)["blog_web"] == (1, ["h1"])


def test_a_global_service_returns_to_all_hosts_and_a_job_is_left_alone(swarm):
    swarm.add_service("agent", volume("state"), mode=GLOBAL)
    swarm.add_task("agent", "h2")
    swarm.add_service("once", volume("data"), mode=JOB)
    swarm.add_task("once.0", "h2", "complete")
    assert list_places(make_plan(swarm, swarm.move()).record) == {"agent": (None, [])}


def test_a_service_that_docker_would_not_restart_is_started(swarm):
    swarm.add_service("web", RestartPolicy={"Condition": "none"})
    swarm.add_task("web.1", "h3")
    assert list_places(make_plan(swarm, swarm.move()).record) == {"web": (1, ["h3"])}


def test_a_node_that_docker_had_drained_keeps_the_slot_that_it_has_got(swarm):
    swarm.node("h3")["Spec"]["Availability"] = "drain"
    swarm.add_service("db", volume("data"))
    swarm.add_task("db.1", "h2")
    record = swarm.move()
    assert make_plan(swarm, record).record.nodes[2].availability == "drain"
    swarm.stop_tasks()
    swarm.add_task("db.1", "h3")
    assert make_plan(swarm, record).record.nodes[2].availability == "active"


@pytest.mark.parametrize("source", ["/srv/db", "/mnt/nfs/db"])
def test_the_former_constraints_exclude_the_host_of_a_slot(swarm, source):
    swarm.add_service("db", bind(source), Placement={"Constraints": ["node.hostname==h2"]})
    swarm.add_task("db.1", "h2")
    record = swarm.move()
    swarm.stop_tasks()
    swarm.add_task("db.1", "h3")
    if source == "/srv/db":
        assert "on h3, which its former constraints exclude" in get_refusal(swarm, record)
    else:
        assert list_places(make_plan(swarm, record).record) == {"db": (1, [""])}


@pytest.mark.parametrize("mount", [bind("/srv/db"), volume("data")], ids=str)
def test_an_older_container_does_not_stand_for_the_last_one(swarm, mount):
    swarm.add_service("db", mount)
    swarm.add_task("db.1", "h2")
    record = swarm.move()
    swarm.add_task("db.1", "h3")
    swarm.stop_tasks()
    swarm.facts["h3"]["inventory"].containers.clear()
    assert "db.1 is not at its data" in get_refusal(swarm, record)


def test_a_slot_without_any_task_is_not_left_to_docker(swarm, record):
    swarm.lists["tasks"].clear()
    assert "blog_db.1 is not at its data" in get_refusal(swarm, record)


def test_the_anonymous_volume_of_a_new_service_stays(swarm, record):
    swarm.add_service("wiki")
    swarm.add_task("wiki.1", "h1", anonymous=["/pages"])
    (named,) = make_plan(swarm, record).record.shutdowns[make_id("h1")].named_volumes
    assert f"at /pages stays, as {named.name}." in get_text(swarm, record)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_global_service_that_is_gone_does_not_start_on_its_data(swarm, is_replaced):
    swarm.add_service("agent", volume("state"), mode=GLOBAL)
    record = swarm.move()
    swarm.remove_service("agent")
    if is_replaced:
        swarm.add_service("agent", volume("state"))
    (placement,) = make_plan(swarm, record).record.placements
    assert placement.is_held
    assert "--constraint-rm node.id==none agent" in get_text(swarm, record)


# ---- images


def upgrade(swarm, name, image):
    get_container(swarm, name)["Image"] = image
    swarm.stop_tasks()
    swarm.add_task(f"{name}.1", "h2")


def test_an_older_image_does_not_start_on_newer_data_and_the_remedy_helps(swarm, record):
    upgrade(swarm, "blog_db", "db:2")
    refusal = get_refusal(swarm, record)
    assert "blog_db has run db:2 on its data" in refusal
    assert "`swarmd service rm blog_db`" in refusal
    swarm.remove_service("blog_db")
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (0, [])}
    assert "returns with 0 replicas. Its volumes are on h2." in get_text(swarm, record)


def test_a_service_without_data_gets_its_older_image_back(swarm, record):
    upgrade(swarm, "blog_web", "app:2")
    assert "changed: service blog_web" in get_text(swarm, record)


def test_a_job_does_not_run_again_whatever_its_image(swarm):
    swarm.add_service("once", volume("data"), mode=JOB)
    record = swarm.move()
    get_container(swarm, "once")["Image"] = "app:2"
    assert make_plan(swarm, record).record.placements == ()


def test_another_name_of_the_same_image_is_no_upgrade(swarm, record):
    get_container(swarm, "blog_db")["Image"] = "db:1@sha256:" + "a" * 64
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (1, ["h2"])}


def test_a_service_that_has_given_up_its_volume_does_not_start_on_it(swarm, record):
    get_container(swarm, "blog_db")["Mounts"] = []
    swarm.stop_tasks()
    swarm.facts["h2"]["inventory"].containers.clear()
    swarm.add_task("blog_db.1", "h3")
    assert list_places(make_plan(swarm, record).record) == {"blog_db": (0, [])}


# ---- other changes

CHANGES = {
    "added: service new": lambda swarm: swarm.add_service("new"),
    "removed: service blog_web": lambda swarm: swarm.remove_service("blog_web"),
    "changed: service blog_web": lambda swarm: get_container(swarm, "blog_web").update(Env=["A=b"]),
    "added: network back": lambda swarm: swarm.add_network("back", "10.0.1.0/24"),
    "added: secret new": lambda swarm: swarm.add_payload("secrets", "new"),
    "changed: secret key": lambda swarm: swarm.lists["secrets"][0].update(ID=make_id("rotated")),
    "removed: config conf": lambda swarm: swarm.lists["configs"].clear(),
    "changed: node h2": lambda swarm: swarm.node("h2")["Spec"].update(Role="manager"),
    "changed: node h3": lambda swarm: swarm.node("h3")["Spec"]["Labels"].update(rack="a"),
    "changed: the availability of node h1": lambda swarm: swarm.node("h1")["Spec"].update(
        Availability="drain"
    ),
    "changed: the swarm's settings": lambda swarm: swarm.swarm["Spec"]["Labels"].update(a="b"),
}


@pytest.mark.parametrize(("line", "change"), CHANGES.items(), ids=CHANGES)
def test_the_plan_names_each_change_since_the_move(swarm, record, line, change):
    change(swarm)
    lines = [line.strip() for line in make_plan(swarm, record).lines]
    assert [one for one in lines if one.startswith(("added:", "removed:", "changed:"))] == [line]


def test_a_home_is_no_change_of_its_node(swarm, record):
    swarm.give_home("blog_db.1", "h2")
    assert "node h2" not in get_text(swarm, record)


def test_a_container_loses_its_overlay(swarm, record):
    swarm.add_network("back", "10.0.1.0/24", Attachable=True)
    swarm.add_container("h3", "tool", NetworkSettings={"Networks": {"back": {}}})
    assert "Container tool on h3 loses its overlay networks" in get_text(swarm, record)


# ---- the rounds in which Docker gets its slots

#: By service, the node of each slot; `-` is any.
LAYOUTS = [
    {},
    {"db": ""},
    {"db": "a"},
    {"db": "aab", "web": "b", "queue": "ba"},
    {"db": "abab", "web": "baba"},
    {"db": "a-b--", "web": "-"},
]


def list_placements(layout):
    return [
        Placement(
            service_id=name,
            replicas=len(nodes),
            node_ids=tuple(node.strip("-") for node in nodes.rstrip("-")),
        )
        for name, nodes in layout.items()
    ]


def play(rounds, slots):
    """Docker adds the lowest slots, on the only active node."""
    for node_id, counts in rounds:
        for name, count in counts.items():
            assert count >= len(slots[name]), "a slot is taken away"
            slots[name] += (node_id or "-") * (count - len(slots[name]))
    return slots


@pytest.mark.parametrize("layout", LAYOUTS, ids=str)
def test_each_slot_gets_its_node_also_after_an_interruption(layout):
    placements = list_placements(layout)
    rounds = list(plan_rounds(placements, dict.fromkeys(layout, 0)))
    for done in range(len(rounds) + 1):
        slots = play(rounds[:done], dict.fromkeys(layout, ""))
        counts = {name: len(nodes) for name, nodes in slots.items()}
        assert play(plan_rounds(placements, counts), slots) == layout


def test_a_slot_that_may_still_be_pending_gets_its_round_again():
    rounds = plan_rounds(list_placements({"db": "abc"}), {"db": 2})
    assert list(rounds) == [("b", {"db": 2}), ("c", {"db": 3})]


def test_single_replicas_take_one_round_for_each_node():
    layout = {f"db{number}": "abc"[number % 3] for number in range(15)}
    assert len(list(plan_rounds(list_placements(layout), dict.fromkeys(layout, 0)))) == 3


@pytest.mark.parametrize(("nodes", "is_astray"), [("ab", False), ("ac", False), ("bb", True)])
def test_a_slot_that_docker_has_restarted_elsewhere_is_noticed(nodes, is_astray):
    placement = Placement(service_id="db", replicas=2, node_ids=("a", ""), has_local_data=True)
    tasks = [{"ServiceID": "db", "Slot": n, "NodeID": node} for n, node in enumerate(nodes, 1)]
    assert has_strayed(placement, tasks) is is_astray
