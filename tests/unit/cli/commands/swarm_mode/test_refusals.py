"""Why a Docker swarm cannot move now.  Each refusal comes before anything stops."""

import pytest

from swarmd.cli.commands.swarm_mode._refusals import check_hosts
from swarmd.cli.commands.swarm_mode._secrets import check_templates
from tests.advice import find_commands
from tests.unit.cli.commands.swarm_mode.helpers.listed import JOB, volume
from tests.unit.daemon.helpers.arrival import make_id


def get_refusal(swarm):
    (refusal,) = swarm.plan_move().refusals
    return refusal


def test_a_swarm_at_rest_is_not_refused(swarm):
    swarm.add_service("web")
    swarm.add_task("web.1", "h2")
    assert list(check_hosts(swarm.list_hosts())) == []
    assert list(swarm.plan_move().refusals) == []


HOSTS = {
    "locked": (
        {"LocalNodeState": "locked"},
        "root@h2 is a locked manager: run `docker swarm unlock`",
    ),
    "outside": ({"LocalNodeState": "inactive"}, "root@h2 is in no Docker swarm: leave it out"),
    "joining": ({"LocalNodeState": "pending"}, "does not work on root@h2"),
    "broken": ({"LocalNodeState": "error"}, "does not work on root@h2"),
    "twice": ({"NodeID": make_id("h1")}, "root@h1 and root@h2 are the same node"),
    "of another swarm": (
        {"ControlAvailable": True, "RemoteManagers": [{"NodeID": make_id("h2")}]},
        "name all hosts of one Docker swarm",
    ),
}


@pytest.mark.parametrize(("info", "words"), HOSTS.values(), ids=HOSTS)
def test_a_host_is_no_working_node_of_the_swarm(swarm, info, words):
    swarm.facts["h2"]["info"]["Swarm"].update(info)
    (refusal,) = check_hosts(swarm.list_hosts())
    assert words in refusal


def test_workers_alone_cannot_move(swarm):
    (refusal,) = check_hosts(swarm.list_hosts()[1:])
    assert "No named host is a manager" in refusal


def test_a_swarm_that_was_set_aside_earlier_is_not_overwritten(swarm):
    swarm.facts["h3"]["has_set_aside_swarm"] = True
    (refusal,) = check_hosts(swarm.list_hosts())
    assert "root@h3 has another swarm in /var/lib/docker/swarm.set-aside" in refusal


def test_a_node_is_missing_from_the_command(swarm):
    swarm.add_service("db", volume("data"))
    swarm.add_task("db.1", "h3")
    del swarm.facts["h3"]
    assert "Node h3 is missing from the command" in get_refusal(swarm)


def test_a_worker_is_down(swarm):
    swarm.node("h3")["Status"]["State"] = "down"
    del swarm.facts["h3"]
    refusal = get_refusal(swarm)
    assert "Node h3 is down" in refusal
    assert f"run `docker node rm {make_id('h3')}`" in refusal


def test_a_manager_is_unreachable(swarm):
    swarm.add_node("h4", "manager")
    swarm.node("h4")["ManagerStatus"]["Reachability"] = "unreachable"
    node_id = make_id("h4")
    commands = find_commands(get_refusal(swarm))
    assert commands == [f"docker node demote {node_id}", f"docker node rm {node_id}"]


def test_a_host_was_removed(swarm):
    swarm.lists["nodes"].remove(swarm.node("h3"))
    assert "root@h3 was removed from Docker's swarm" in get_refusal(swarm)


def test_the_root_is_rotating(swarm):
    swarm.swarm["RootRotationInProgress"] = True
    assert "rotating its root certificate" in get_refusal(swarm)


@pytest.mark.parametrize(
    ("state", "image", "words"),
    [
        ("updating", "app:2", "web is being updated"),
        ("rollback_started", "app:1", "web is being updated"),
        ("paused", "app:2", "`docker service rollback web`"),
        ("rollback_paused", "app:2", "The update of web is paused"),
    ],
)
def test_an_update_is_under_way(swarm, state, image, words):
    web = swarm.add_service("web")
    swarm.add_task("web.1", "h2")
    web["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = image
    web["UpdateStatus"] = {"State": state}
    assert words in get_refusal(swarm)


@pytest.mark.parametrize("state", ["completed", "rollback_completed", "paused"])
def test_an_update_that_has_replaced_all_tasks_is_at_rest(swarm, state):
    swarm.add_service("web")["UpdateStatus"] = {"State": state}
    swarm.add_task("web.1", "h2")
    assert list(swarm.plan_move().refusals) == []


@pytest.mark.parametrize(("mode", "slot"), [(JOB, "once.0"), ({"GlobalJob": {}}, "once")])
def test_a_job_is_running(swarm, mode, slot):
    swarm.add_service("once", mode=mode)
    swarm.add_task(slot, "h2", DesiredState="complete")
    assert "The job once is running" in get_refusal(swarm)


def test_slots_with_gaps_name_their_volumes_by_number(swarm):
    swarm.add_service("db", volume("data-{{.Task.Slot}}"), mode=2)
    swarm.add_task("db.1", "h2")
    swarm.add_task("db.4", "h3")
    assert "`docker service scale db=4`" in get_refusal(swarm)


def test_the_engines_restart_would_delete_a_container(swarm):
    swarm.add_container("h2", "shell", HostConfig={"AutoRemove": True})
    swarm.add_container("h3", "ended", HostConfig={"AutoRemove": True}, State="exited")
    assert "Container shell on root@h2 was started with --rm" in get_refusal(swarm)


def test_the_template_of_a_secret_needs_a_task_that_shows_it(swarm):
    swarm.add_payload("secrets", "key", Templating={"Name": "golang"})
    swarm.add_service("web", ContainerSpec={"Secrets": [{"SecretID": make_id("key")}]})
    swarm.add_task("web.1", "h2", "failed")
    (refusal,) = check_templates(swarm.lists)
    assert "Secret key is a template" in refusal
    swarm.add_task("web.1", "h2")
    assert list(check_templates(swarm.lists)) == []


LACKING = {
    "a plugin": {"Runtime": "plugin", "PluginSpec": {"Name": "p", "Remote": "p:1"}},
    "a cluster volume": {
        "ContainerSpec": {"Mounts": [{"Type": "cluster", "Source": "v", "Target": "/v"}]}
    },
    "a named pipe": {
        "ContainerSpec": {"Mounts": [{"Type": "npipe", "Source": "p", "Target": "/p"}]}
    },
}


@pytest.mark.parametrize("template", LACKING.values(), ids=LACKING)
def test_a_service_needs_what_swarmd_lacks(swarm, template):
    spec = swarm.add_service("odd", **template)["Spec"]
    if "PluginSpec" in template:
        del spec["TaskTemplate"]["ContainerSpec"]
    assert get_refusal(swarm).startswith("swarmd refuses service odd: ")


def test_a_network_needs_a_plugin(swarm):
    swarm.add_network("mesh", "10.32.0.0/16", Driver="weaveworks/net-plugin:latest")
    assert get_refusal(swarm).startswith("swarmd refuses network mesh: ")


def test_a_secret_needs_a_plugin(swarm):
    swarm.add_payload("secrets", "key", Driver={"Name": "vault"})
    assert get_refusal(swarm).startswith("swarmd refuses secret key: ")


def test_a_chosen_subnet_would_hide_a_hosts_own(swarm):
    swarm.facts["h2"]["subnets"] = ("192.168.7.0/24",)
    swarm.add_network("lan", "192.168.7.0/24")
    assert get_refusal(swarm).startswith("swarmd refuses network lan: ")


def test_a_task_runs_where_its_constraints_no_longer_let_it(swarm):
    swarm.add_service("db", volume("data"), Placement={"Constraints": ["node.labels.a==b"]})
    swarm.add_task("db.1", "h2")
    assert "db would not start on h2" in get_refusal(swarm)
    swarm.node("h2")["Spec"]["Labels"]["a"] = "b"
    assert list(swarm.plan_move().refusals) == []


def test_the_data_of_a_waiting_slot_is_on_a_drained_node(swarm):
    swarm.add_service("db", volume("data"))
    swarm.add_task("db.1", "h2", "shutdown")
    swarm.add_task("db.1", "", "pending")
    swarm.node("h2")["Spec"]["Availability"] = "drain"
    assert "h2, which is drained" in get_refusal(swarm)
    swarm.node("h2")["Spec"]["Availability"] = "active"
    assert list(swarm.plan_move().refusals) == []


def test_a_service_that_docker_cannot_place_either_may_move(swarm):
    swarm.add_service("web", Placement={"Constraints": ["node.labels.a==b"]})
    swarm.add_task("web.1", "", "pending")
    assert list(swarm.plan_move().refusals) == []
