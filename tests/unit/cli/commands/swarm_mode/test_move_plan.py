"""What moves from a Docker swarm, where each slot starts, and what the plan says of the rest."""

import pytest

from swarmd.model.settings import STICKY
from swarmd.model.storage.volumes import expand_slot
from tests.unit.cli.commands.swarm_mode.helpers.listed import (
    DAY_S,
    GLOBAL,
    JOB,
    NOW_S,
    bind,
    list_places,
    volume,
)
from tests.unit.daemon.helpers.arrival import make_id


def make_plan(swarm):
    plan = swarm.plan_move()
    assert list(plan.refusals) == []
    return plan


def get_service(swarm):
    (service,) = make_plan(swarm).arrival.services
    return service


def list_tasks(swarm):
    return [(t.slot, t.node_id[:2], t.state.value) for t in get_service(swarm).tasks]


def get_text(swarm):
    return "\n".join(make_plan(swarm).lines)


def list_losses(swarm):
    return get_text(swarm).partition("These do not arrive:")[2]


def list_renamings(swarm):
    shutdowns = make_plan(swarm).record.shutdowns
    return {
        (node_id[:2], named.name): named.anonymous_name
        for node_id, shutdown in shutdowns.items()
        for named in shutdown.named_volumes
    }


# ---- objects


def test_each_object_moves_with_its_id_and_spec(swarm):
    swarm.node("h2")["Spec"].update(Availability="drain", Labels={"rack": "a"})
    swarm.add_network("unused", "172.30.0.0/16")
    swarm.add_payload("secrets", "key", Labels={"a": "b"})
    swarm.add_payload("configs", "conf", Data="AA==")
    swarm.add_service("shop_web", Networks=[{"Target": make_id("unused")}])
    arrival = make_plan(swarm).arrival
    for kind in ("nodes", "secrets", "configs", "services"):
        arrived = {one.id: one.spec for one in getattr(arrival, kind)}
        assert arrived == {one["ID"]: one["Spec"] for one in swarm.lists[kind]}
    assert [one.spec for one in arrival.networks] == swarm.lists["networks"]
    assert "Nodes: 3. Services: 1. Networks: 2. Secrets: 1. Configs: 1." in get_text(swarm)


def test_the_settings_move_with_the_lock(swarm):
    assert not make_plan(swarm).is_locked
    swarm.swarm.update(DefaultAddrPool=["10.0.0.0/16"], SubnetSize=26, DataPathPort=7789)
    swarm.swarm["Spec"]["EncryptionConfig"] = {"AutoLockManagers": True}
    swarm.swarm["Spec"]["Orchestration"] = {"TaskHistoryRetentionLimit": 2}
    plan = make_plan(swarm)
    assert plan.is_locked
    assert swarm.swarm["Spec"].items() <= plan.settings["Spec"].items()
    for key in ("DefaultAddrPool", "SubnetSize", "DataPathPort"):
        assert plan.settings[key] == swarm.swarm[key]


def test_a_service_stays_in_the_hosts_network(swarm):
    swarm.add_network("host", "", Id=make_id("standin"), Driver="host")
    swarm.add_service("agent", Networks=[{"Target": make_id("standin")}])
    assert get_service(swarm).spec["TaskTemplate"]["Networks"] == [{"Target": "host"}]
    assert [one.spec["Name"] for one in make_plan(swarm).arrival.networks] == ["ingress"]


def test_the_plan_gives_the_day_when_the_first_certificate_expires(swarm):
    swarm.facts["h2"]["expires_at"] = NOW_S + 10 * DAY_S
    assert "until 2026-03-11" in get_text(swarm)


# ---- what does not arrive


def test_a_plain_swarm_loses_only_its_tokens_and_ca(swarm):
    (loss,) = (line for line in list_losses(swarm).splitlines() if line.startswith("  "))
    assert "The join tokens and the CA" in loss


def test_an_external_ca_has_to_be_set_again(swarm):
    swarm.swarm["Spec"]["CAConfig"] = {"ExternalCAs": [{"Protocol": "cfssl", "URL": "https://ca"}]}
    assert "`swarmd swarm ca`" in list_losses(swarm)
    assert make_plan(swarm).settings["Spec"]["CAConfig"] == {}


def test_registry_logins_are_named_by_their_registries(swarm):
    swarm.add_service("web", image="registry.test:5000/web:1")
    swarm.add_service("api", image="ghcr.io/shop/api:1")
    assert "Registry logins" in list_losses(swarm)
    assert "ghcr.io, registry.test:5000." in list_losses(swarm)


def test_only_a_container_on_an_overlay_loses_its_network(swarm):
    swarm.add_network("back", "10.0.1.0/24", Attachable=True)
    swarm.add_network("own", "172.20.0.0/16", Scope="local", Driver="bridge")
    for name, network in (("tool", "back"), ("plain", "bridge"), ("apart", "own")):
        swarm.add_container("h2", name, NetworkSettings={"Networks": {network: {}}})
    losses = list_losses(swarm)
    assert "container tool on root@h2" in losses
    assert losses.count("overlay networks of container") == 1


def test_a_secret_loses_its_template_and_a_config_does_not(swarm):
    swarm.add_payload("secrets", "key", Templating={"Name": "golang"})
    swarm.add_payload("configs", "conf", Templating={"Name": "golang"}, Data="AA==")
    arrival = make_plan(swarm).arrival
    assert arrival.secrets[0].spec == {"Name": "key"}
    assert "Templating" in arrival.configs[0].spec
    assert "The template of secret key" in list_losses(swarm)


def test_a_subnet_that_docker_chose_gives_way_to_a_hosts_own(swarm):
    swarm.add_network("back", "10.0.1.0/24")
    assert "subnet" not in list_losses(swarm)
    swarm.facts["h3"]["subnets"] = ("10.0.1.0/24",)
    assert "The subnet that Docker chose for network back" in list_losses(swarm)


# ---- slots


def test_each_slot_starts_where_it_runs_and_not_where_it_ran_before(swarm):
    swarm.add_service("web", mode=2)
    swarm.add_task("web.1", "h1", "failed")
    swarm.add_task("web.2", "h2")
    swarm.add_task("web.1", "h3")
    assert list_tasks(swarm) == [(1, "h3", "new"), (2, "h2", "new")]


def test_slots_with_gaps_are_numbered_anew_with_their_anonymous_volumes(swarm):
    swarm.add_service("queue", mode=2)
    swarm.add_task("queue.1", "h1", "shutdown", anonymous=["/spool"])
    swarm.add_task("queue.2", "h2", anonymous=["/spool"])
    swarm.add_task("queue.5", "h3", anonymous=["/spool"])
    assert list_tasks(swarm) == [(1, "h2", "new"), (2, "h3", "new")]
    (mount,) = get_service(swarm).named_mounts
    assert list_renamings(swarm) == {
        ("h2", expand_slot(mount["Source"], 1)): "anonymous-queue.2-h2/spool",
        ("h3", expand_slot(mount["Source"], 2)): "anonymous-queue.5-h3/spool",
    }


def test_a_slot_that_is_being_removed_does_not_move(swarm):
    swarm.add_service("web")
    swarm.add_task("web.1", "h2", DesiredState="remove")
    swarm.add_task("web.2", "h3")
    assert list_tasks(swarm) == [(1, "h3", "new")]


@pytest.mark.parametrize(("mounts", "tasks"), [([volume("data")], [(1, "h2", "new")]), ([], [])])
def test_between_two_restarts_only_a_slot_with_data_is_tied_to_its_host(swarm, mounts, tasks):
    swarm.add_service("db", *mounts)
    swarm.add_task("db.1", "h2", "failed")
    swarm.add_task("db.1", "", "pending")
    assert list_tasks(swarm) == tasks


def test_a_paused_node_keeps_its_tasks_and_a_drained_one_gets_none(swarm):
    swarm.node("h2")["Spec"]["Availability"] = "pause"
    swarm.node("h3")["Spec"]["Availability"] = "drain"
    swarm.add_service("agent", volume("data"), mode=GLOBAL)
    swarm.add_task("agent", "h1")
    swarm.add_task("agent", "h2")
    swarm.add_task("agent", "h3", "shutdown")
    assert list_tasks(swarm) == [(0, "h1", "new"), (0, "h2", "new")]
    nodes = make_plan(swarm).record.nodes
    assert [node.availability for node in nodes] == ["active", "pause", "drain"]


def test_the_plan_says_that_a_drained_manager_has_to_read_the_secrets(swarm):
    swarm.add_payload("secrets", "key")
    assert "active for a moment" not in get_text(swarm)
    swarm.node("h1")["Spec"]["Availability"] = "drain"
    assert "h1 is active for a moment" in get_text(swarm)


def test_a_job_keeps_the_completions_of_its_last_run(swarm):
    swarm.add_service("once", volume("data"), mode=JOB)["JobStatus"] = {
        "JobIteration": {"Index": 4}
    }
    last = {"JobIteration": {"Index": 4}, "DesiredState": "complete"}
    swarm.add_task("once.2", "h1", "complete", JobIteration={"Index": 3})
    swarm.add_task("once.0", "h1", "failed", JobIteration={"Index": 4})
    del swarm.add_task("once.0", "h2", "complete", anonymous=["/tmp"], **last)["Slot"]
    swarm.add_task("once.1", "h3", "complete", **last)
    assert list_tasks(swarm) == [(1, "h2", "complete"), (2, "h3", "complete")]
    job = get_service(swarm)
    assert (job.job_iteration, job.named_mounts, job.becomes_sticky) == (4, (), False)
    assert list_places(make_plan(swarm).record) == {}


def test_a_job_stays_complete_although_its_node_is_gone(swarm):
    swarm.add_service("once", mode=JOB)
    swarm.add_task("once.0", "h2", "complete")
    swarm.add_task("once.1", "h3", "complete")
    swarm.remove_node("h3")
    assert list_tasks(swarm) == [(1, "h2", "complete"), (2, "", "complete")]


def test_a_global_job_keeps_its_completions(swarm):
    swarm.add_service("once", mode={"GlobalJob": {}})
    for host in swarm.facts:
        swarm.add_task("once", host, "complete", DesiredState="complete")
    assert list_tasks(swarm) == [(0, host, "complete") for host in swarm.facts]


@pytest.mark.parametrize(
    ("policy", "state"),
    [
        ({"Condition": "none"}, "complete"),
        ({"Condition": "none"}, "failed"),
        ({"Condition": "on-failure"}, "complete"),
        ({"Condition": "any", "MaxAttempts": 1}, "failed"),
    ],
)
def test_a_slot_that_has_ended_for_good_stays_so(swarm, policy, state):
    swarm.add_service("setup", volume("data"), RestartPolicy=policy)
    swarm.add_task("setup.1", "h2", state)
    assert list_tasks(swarm) == [(1, "h2", state)]
    assert list_places(make_plan(swarm).record) == {}


# ---- data

STICKINESS = {
    "a named volume": ([volume("data")], [], 1, True),
    "an anonymous mount": ([{"Type": "volume", "Target": "/data"}], ["/data"], 1, True),
    "a volume of its image": ([], ["/data"], 1, True),
    "no volume": ([], [], 1, False),
    "a volume that it only reads": ([volume("data", ReadOnly=True)], [], 1, False),
    "a volume on NFS": ([volume("nfs")], [], 1, False),
    "Docker's socket": ([bind("/var/run/docker.sock")], [], 1, False),
    "a directory": ([bind("/srv/db")], [], 1, True),
    "a directory on NFS": ([bind("/mnt/nfs/db")], [], 1, False),
    "a volume that binds a directory": ([volume("bound")], [], 1, True),
    "two replicas": ([volume("data")], [], 2, False),
}


@pytest.mark.parametrize(
    ("mounts", "anonymous", "replicas", "is_sticky"), STICKINESS.values(), ids=STICKINESS
)
def test_a_single_replica_with_data_becomes_sticky(swarm, mounts, anonymous, replicas, is_sticky):
    swarm.add_volume("h2", "nfs", Options={"type": "nfs", "o": "addr=192.0.2.9", "device": ":/a"})
    swarm.add_volume("h2", "bound", Options={"type": "none", "o": "bind", "device": "/srv/db"})
    swarm.add_service("db", *mounts, mode=replicas)
    for slot in range(1, replicas + 1):
        swarm.add_task(f"db.{slot}", "h2", anonymous=anonymous)
    assert get_service(swarm).becomes_sticky is is_sticky
    assert ("db becomes sticky: it stays on h2" in get_text(swarm)) is is_sticky


def test_a_sticky_task_would_wait_for_another_writer(swarm):
    swarm.add_service("db", bind("/srv/db"))
    swarm.add_task("db.1", "h2")
    swarm.add_container("h2", "backup", Mounts=[{**bind("/srv"), "RW": True}])
    assert not get_service(swarm).becomes_sticky
    assert "not become sticky, because container backup writes" in get_text(swarm)


def test_a_named_volume_that_a_failed_update_has_dropped_is_not_anonymous(swarm):
    service = swarm.add_service("app", volume("uploads"))
    swarm.add_task("app.1", "h2", "shutdown")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = []
    assert list_renamings(swarm) == {}


def test_an_anonymous_volume_keeps_its_options_or_is_named_as_lost(swarm):
    options = {"NoCopy": True}
    swarm.add_volume("h2", "anonymous-db.1-h2/other", Driver="rexray")
    swarm.add_service("db", {"Type": "volume", "Target": "/data", "VolumeOptions": options})
    swarm.add_task("db.1", "h2", anonymous=["/data", "/other"])
    assert [mount["VolumeOptions"] for mount in get_service(swarm).named_mounts] == [options]
    assert "The anonymous volume of db at /other" in get_text(swarm)


def test_a_container_of_a_committed_task_is_standalone(swarm):
    swarm.add_container("h2", "copy", Labels={"com.docker.swarm.task.id": make_id("task")})
    assert make_plan(swarm).record.shutdowns[make_id("h2")].standalone == ("copy",)


def test_a_global_job_does_not_run_on_a_paused_node(swarm):
    swarm.node("h2")["Spec"]["Availability"] = "pause"
    swarm.add_service("once", mode={"GlobalJob": {}})
    assert list_tasks(swarm) == [(0, "h2", "complete")]


def test_the_users_own_label_decides_on_stickiness(swarm):
    swarm.add_service("db", volume("data"))["Spec"]["Labels"][STICKY] = "no"
    swarm.add_task("db.1", "h2")
    assert not get_service(swarm).becomes_sticky


def test_the_plan_says_that_a_sticky_service_stops_first(swarm):
    swarm.add_service("db", volume("data"))["Spec"]["UpdateConfig"] = {"Order": "start-first"}
    swarm.add_task("db.1", "h2")
    assert "db gets the order stop-first" in get_text(swarm)


def test_the_anonymous_volume_of_the_running_task_gets_a_name(swarm):
    swarm.add_service("blog_db", volume("files", "/files"))
    swarm.add_task("blog_db.1", "h3", "failed", anonymous=["/data"])
    swarm.add_task("blog_db.1", "h2", anonymous=["/data"])
    assert list_renamings(swarm) == {("h2", "blog_at.db.data"): "anonymous-blog_db.1-h2/data"}
    (mount,) = get_service(swarm).named_mounts
    assert (expand_slot(mount["Source"], 1), mount["Target"]) == ("blog_at.db.data", "/data")
    assert "blog_db keeps its anonymous volume at /data" in get_text(swarm)


def test_a_global_service_keeps_an_anonymous_volume_on_each_host(swarm):
    swarm.add_service("agent", mode=GLOBAL)
    for host in swarm.facts:
        swarm.add_task("agent", host, anonymous=["/state"])
    (mount,) = get_service(swarm).named_mounts
    assert list_renamings(swarm) == {
        (host, mount["Source"]): f"anonymous-agent-{host}/state" for host in swarm.facts
    }


def test_a_new_name_is_that_of_no_other_volume(swarm):
    swarm.add_volume("h3", "blog_at.db.a.b")
    swarm.add_service("blog_db")
    swarm.add_task("blog_db.1", "h2", anonymous=["/a/b", "/c"])
    names = {name for _, name in list_renamings(swarm)}
    assert len(names - {"blog_at.db.a.b"}) == 2


def test_a_failed_move_can_return_each_slot_to_its_data(swarm):
    swarm.add_service("db", volume("data"), mode=2)
    swarm.add_task("db.1", "h3")
    swarm.add_task("db.2", "h2")
    swarm.add_service("files", bind("/srv/files"))
    swarm.add_task("files.1", "h2")
    swarm.add_service("web")
    swarm.add_task("web.1", "h1")
    assert list_places(make_plan(swarm).record) == {"db": (2, ["h3", "h2"]), "files": (1, ["h2"])}


def test_tasks_get_their_grace_period_and_other_containers_start_again(swarm):
    swarm.add_service("db", ContainerSpec={"StopGracePeriod": 90_500_000_000})
    swarm.add_task("db.1", "h2")
    swarm.add_container("h2", "portainer", Mounts=[{**bind("/var/run/docker.sock"), "RW": True}])
    swarm.add_container("h2", "tool")
    swarm.add_container("h2", "old", State="exited")
    shutdown = make_plan(swarm).record.shutdowns[make_id("h2")]
    assert list(shutdown.grace_periods.values()) == [91]
    assert (shutdown.standalone, shutdown.socket_holders) == (("portainer", "tool"), ("portainer",))


@pytest.mark.parametrize(("labelled", "is_named"), [(["h2"], True), (["h2", "h3"], False)])
def test_a_constraint_that_would_prevent_a_mirror_is_named(swarm, labelled, is_named):
    for name in labelled:
        swarm.node(name)["Spec"]["Labels"]["db"] = "true"
    swarm.add_service("db", volume("data"), Placement={"Constraints": ["node.labels.db == true"]})
    swarm.add_task("db.1", "h2")
    text = get_text(swarm)
    assert ("meets the constraint node.labels.db == true" in text) is is_named
    assert ("`swarmd node update --label-add db=true h1`" in text) is is_named
