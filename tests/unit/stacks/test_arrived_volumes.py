"""The homes and volume names that a take-over has added outlast the user's file, until they end them."""

import json
import re
from pathlib import Path

import pytest

from swarmd.model.settings import STICKY, is_sticky
from swarmd.model.spec import UpdateOrder
from swarmd.model.storage.volumes import REPLICA_SUFFIX, UNNAMED
from swarmd.wire.arrival import ArrivingService
from tests.sim.commands import docker
from tests.unit.daemon.helpers.arrival import make_id, node, start_hosts, task

pytestmark = pytest.mark.slow

UPDATE = "swarmd service update --detach --no-resolve-image"
ROLLBACK = "swarmd service rollback --detach"
STACK_DEPLOY = "swarmd stack deploy --detach --resolve-image never -c compose.yaml blog"
START_FIRST = {"update_config": {"order": "start-first"}}
SERVICES = {
    "db": {"image": "db:2", "volumes": ["data:/data"], "deploy": START_FIRST},
    "wiki": {"image": "wiki:2", "volumes": ["/pages"]},
    "queue": {"image": "queue:2", "volumes": ["/spool"], "deploy": {"replicas": 2}},
}
NAMES = ("blog_db", "blog_wiki", "blog_queue", "lone")
#: By slot, its host and the volume with its row.
DATA = {
    "blog_db.1": ("h2", "blog_data"),
    "blog_wiki.1": ("h2", f"blog_{UNNAMED}wiki.pages"),
    "blog_queue.1": ("h3", f"blog_{UNNAMED}queue.spool"),
    "blog_queue.2": ("h2", f"blog_{UNNAMED}queue.spool..2"),
    "lone.1": ("h2", f"lone_{UNNAMED}lone.files"),
}
ANONYMOUS = {"blog_wiki": "/pages", "blog_queue": "/spool", "lone": "/files"}
#: It is in no stack, and only its image has a volume.
LONE = {
    "Name": "lone",
    "Mode": {"Replicated": {"Replicas": 1}},
    "TaskTemplate": {"ContainerSpec": {"Image": "lone:2"}},
}


def write_file(**changes):
    services = {name: keys | changes.get(name, {}) for name, keys in SERVICES.items()}
    volumes = {"data": {}, "other": {}}
    Path("compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))


def build_service(spec):
    name = spec["Name"]
    places = [place for slot, place in DATA.items() if slot.startswith(f"{name}.")]
    mount = {"Type": "volume", "Source": places[0][1] + REPLICA_SUFFIX}
    return ArrivingService(
        id=make_id(name),
        spec=spec,
        previous_spec=json.loads(json.dumps(spec).replace(':2"', ':1"')),
        tasks=tuple(task(slot, host) for slot, (host, _) in enumerate(places, 1)),
        named_mounts=({**mount, "Target": ANONYMOUS[name]},) if name in ANONYMOUS else (),
        becomes_sticky=len(places) == 1,
    )


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    write_file()
    with start_hosts() as made:
        for slot, (host, volume) in DATA.items():
            made.put_rows(host, volume, f"a row of {slot}")
        made.form(node("h1", "manager"), node("h2"), node("h3"))
        made.add(services=tuple(map(build_service, [*docker.read_specs("blog"), LONE])))
        made.add(is_complete=True)
        check_data(made)
        yield made


def get_spec(hosts, name):
    return hosts.view.spec(hosts.view.service_named(name))


def list_sticky(hosts):
    return [name for name in NAMES if is_sticky(get_spec(hosts, name).labels)]


def check_data(hosts):
    hosts.user.wait(40)
    assert hosts.list_running() == {slot: host for slot, (host, _) in DATA.items()}
    assert {slot: hosts.list_rows(slot) for slot in DATA} == {s: {f"a row of {s}"} for s in DATA}
    assert list_sticky(hosts) == ["blog_db", "blog_wiki", "lone"]
    assert get_spec(hosts, "blog_db").update_config.order is UpdateOrder.STOP_FIRST


def deploy(hosts, program="docker", **changes):
    write_file(**changes)
    if program == "swarmd":
        return hosts.run(STACK_DEPLOY)
    hosts.connect()
    ran = docker.deploy("blog")
    assert ran.code == 0, ran.err
    return ran.err


def test_the_unedited_file_replaces_no_task_and_hears_what_is_kept(hosts):
    tasks = {one.id for one in hosts.view.tasks()}
    for _ in range(2):
        said = deploy(hosts)
        check_data(hosts)
        assert {one.id for one in hosts.view.tasks()} == tasks
        assert "blog_db stays on the node" in said
        assert re.search(r"blog_db keeps .*stop-first", said)
        assert re.search(r"blog_wiki keeps .*/pages.*stays on the node", said)
        assert re.search(r"blog_queue keeps .*/spool(?!.*stays on the node)", said)


@pytest.mark.parametrize("program", ["docker", "swarmd"])
def test_new_images_and_the_stacks_rollback_find_the_data(hosts, program):
    deploy(hosts, program, **{name: {"image": f"{name}:3"} for name in SERVICES})
    check_data(hosts)
    assert get_spec(hosts, "blog_db").image == "db:3"
    hosts.run("swarmd stack rollback --no-resolve-image --detach blog 1")
    check_data(hosts)
    assert get_spec(hosts, "blog_db").image == "db:2"
    deploy(hosts)
    check_data(hosts)


def test_an_update_and_its_rollback_find_the_data(hosts):
    for command in (f"{UPDATE} --image new:3", ROLLBACK):
        for name in NAMES:
            hosts.run(f"{command} {name}")
        check_data(hosts)
    deploy(hosts)
    check_data(hosts)


def test_a_rollback_to_a_spec_of_dockers_time_finds_the_data(hosts):
    for name in NAMES:
        hosts.run(f"{ROLLBACK} {name}")
    check_data(hosts)
    assert {get_spec(hosts, name).image.partition(":")[2] for name in NAMES} == {"1"}
    deploy(hosts)
    check_data(hosts)


def test_a_single_replica_waits_for_its_dead_host_after_a_deployment(hosts):
    deploy(hosts)
    hosts.kill(hosts.swarm.second)
    hosts.user.wait(300)
    assert sorted(hosts.list_running()) == ["blog_queue.1"]
    hosts.revive(hosts.swarm.second)
    hosts.user.wait(40)
    for slot in ("blog_db.1", "blog_wiki.1", "lone.1"):
        assert hosts.list_rows(slot) == {f"a row of {slot}"}


@pytest.mark.parametrize("program", ["docker", "swarmd"])
def test_the_label_no_in_the_file_ends_the_home_for_good_but_not_the_volume(hosts, program):
    mounts = get_spec(hosts, "blog_wiki").mounts
    opt_out = {"deploy": {"labels": {STICKY: "no"}}}
    for changes in ({"db": opt_out, "wiki": opt_out}, {}):
        deploy(hosts, program, **changes)
        assert list_sticky(hosts) == ["lone"]
        assert get_spec(hosts, "blog_wiki").mounts == mounts


@pytest.mark.parametrize("flag", [f"--label-rm {STICKY}", f"--label-add {STICKY}=no"])
def test_an_update_ends_the_home_and_the_file_does_not_bring_it_back(hosts, flag):
    for name in ("blog_db", "blog_wiki", "lone"):
        hosts.run(f"{UPDATE} {flag} {name}")
    assert list_sticky(hosts) == []
    assert "stays on the node" not in deploy(hosts)
    assert list_sticky(hosts) == []


def test_the_label_yes_in_the_file_ends_the_warning(hosts):
    said = deploy(hosts, db={"deploy": {"labels": {STICKY: "yes"}}})
    assert "blog_db" not in said
    assert "blog_db" in list_sticky(hosts)


def test_another_volume_at_the_path_replaces_the_named_one(hosts):
    assert "blog_wiki" not in deploy(hosts, wiki={"volumes": ["other:/pages"]})
    assert [mount.source for mount in get_spec(hosts, "blog_wiki").mounts] == ["blog_other"]


def test_an_update_removes_the_named_volume_for_good(hosts):
    hosts.run(f"{UPDATE} --mount-rm /pages blog_wiki")
    assert get_spec(hosts, "blog_wiki").mounts == ()
    deploy(hosts)
    assert [mount.source for mount in get_spec(hosts, "blog_wiki").mounts] == [""]


@pytest.mark.parametrize("program", ["docker", "swarmd"])
def test_a_global_service_keeps_its_named_volume(program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    changes = {"wiki": {"deploy": {"mode": "global"}}}
    write_file(**changes)
    spec = docker.read_specs("blog")[-1]
    name = DATA["blog_wiki.1"][1]
    mount = {"Type": "volume", "Source": name, "Target": "/pages"}
    with start_hosts(1) as hosts:
        hosts.put_rows("h1", name, "a row")
        hosts.form(node("h1", "manager"))
        wiki = ArrivingService(id=make_id("wiki"), spec=spec, named_mounts=(mount,))
        hosts.add(services=(wiki,), is_complete=True)
        deploy(hosts, program, **changes)
        hosts.user.wait(40)
        assert hosts.list_rows("blog_wiki") == {"a row"}
        assert not is_sticky(get_spec(hosts, "blog_wiki").labels)
