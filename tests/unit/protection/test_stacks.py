"""Any stack or service can be protected, and the `docker` command's requests do not end that."""

import io
import tarfile
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.api.message import Request
from swarmd.api.writes._deployments import list_deployment_risks
from swarmd.client.http import Client
from swarmd.errors import PreconditionError
from swarmd.model.ids import RequestID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import BACKUP, STICKY
from swarmd.model.spec import UpdateOrder
from swarmd.model.storage.slot_volumes import LeftCopy, SlotVolumes
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, PROTECTED, SHARED_HOME
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.workloads.client import Client as SimClient
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from swarmd.stacks.kept_protection import _settle_shared_volumes, drop_passed_settings
from swarmd.store.entry import PutSlotVolumes
from swarmd.store.losses import find_last_backup
from swarmd.store.sequencer import Write
from swarmd.volumes.former_names import UNREADABLE_BACKUP, is_readable
from swarmd.volumes.recovery import Disaster, Method, Recovery, forecast_recovery
from tests.advice import find_commands
from tests.sim.commands import docker
from tests.unit.advice.helpers.chores import do, judge
from tests.unit.protection import conftest
from tests.unit.protection.conftest import PROTECT, UP, Blog
from tests.unit.volumes.story import Story

pytestmark = pytest.mark.slow

COPIES = {BACKUP, MIRROR, FAILOVER_MAX_LOSS}
DB = {"image": "mariadb", "volumes": ["data:/var/lib/mysql"]}
WEB = {"volumes": ["files:/files"]}
DB_WITH_FILES = DB | {"volumes": [*DB["volumes"], *WEB["volumes"]]}
UPDATE = "swarmd service update -d --no-resolve-image"
CREATE = "swarmd service create -d --no-resolve-image"
START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}
REPLICAS_START_FIRST = WEB | {"deploy": START_FIRST["deploy"] | {"replicas": 2}}


def deploy(blog: Blog, order=sorted, **services: dict) -> str:
    blog.write_file(**services)
    blog.user.turn_to(blog.swarm.first)
    ran = docker.deploy("blog", order)
    assert ran.code == 0, ran.err
    blog.user.wait(20)
    return ran.err


def list_specs(blog: Blog) -> dict[str, object]:
    return {service.name: blog.view.spec(service) for service in blog.view.services().values()}


def find_rows(blog: Blog, service: str, volume: str) -> tuple[object, tuple[str, ...]]:
    """The host of the service's only container, and the rows in its volume."""
    blog.user.wait(15)
    (host,) = [
        machine
        for machine in blog.world.machines
        for container in machine.engine.containers.values()
        if machine.daemon and container.status == "running"
        if container.name.startswith(f"{service}.")
        if volume in machine.engine.volumes_of(container.id)
    ]
    return host, host.engine.directories[host.engine.locate(volume)]


def add_row(blog: Blog, service: str, volume: str, row: str) -> None:
    host, _ = find_rows(blog, service, volume)
    host.engine.directories[host.engine.locate(volume)] += (row,)


@pytest.fixture
def hosts(one_host: Blog) -> Blog:
    """Three managers.  The first, which takes the commands, runs no task."""
    one_host.grow()
    one_host.run("swarmd node update --availability pause h1")
    return one_host


@pytest.fixture
def stack(hosts: Blog) -> Blog:
    deploy(hosts, db=DB, web=WEB)
    assert hosts.find_host("db") is not hosts.find_host("web")
    hosts.write("db", "data", "a row")
    hosts.write("web", "files", "an upload")
    return hosts


def test_a_stack_is_protected_from_any_folder_and_keeps_that(stack: Blog) -> None:
    blog = stack
    Path("compose.yaml").write_text("services: [")
    said = blog.run(f"{PROTECT} blog")
    assert "another host starts db and web" in said
    assert blog.run("swarmd protect --trial blog").count("works.") == 2
    assert blog.run("swarmd protect blog").startswith("If h")

    specs = list_specs(blog)
    tasks = {task.id for task in blog.view.tasks() if task.is_wanted}
    warnings = deploy(blog, db=DB, web=WEB)
    assert list_specs(blog) == specs
    assert {task.id for task in blog.view.tasks() if task.is_wanted} == tasks
    assert "no longer" not in warnings
    blog.run("swarmd stack deploy --detach=false --resolve-image never -c compose.yaml blog")
    blog.run("swarmd service rollback blog_db")
    blog.run("swarmd stack rollback --no-resolve-image blog 1")
    assert "stays protected" in blog.run(f"{UPDATE} --label-rm {PROTECTED} blog_db")
    blog.survive()

    blog.run(f"{find_commands(warnings)[0]} --yes")
    assert "protected" not in deploy(blog, db=DB, web=WEB)
    blog.run("swarmd service rollback blog_db")
    assert {*blog.labels("db"), *blog.labels("web")}.isdisjoint({PROTECTED, *COPIES})
    assert "a row" in blog.read("db", "data")


def test_a_drain_takes_a_protected_stack_along(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    home = blog.find_host("db")
    blog.run(f"swarmd node update --availability drain {home.name}")
    blog.user.wait(60)
    host, rows = find_rows(blog, "blog_db", "blog_data")
    assert host is not home
    assert "a row" in rows


def test_a_constraint_that_excludes_the_home_moves_all_that_share_it(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    placement = {"constraints": [f"node.hostname != {blog.find_host('db').name}"]}
    warnings = deploy(blog, db=DB, web=WEB | {"deploy": {"placement": placement}})
    assert "It moves with that data" in warnings
    blog.user.wait(30)
    assert "a row" in find_rows(blog, "blog_db", "blog_data")[1]
    assert "an upload" in find_rows(blog, "blog_web", "blog_files")[1]


def test_a_release_of_the_docker_command_is_undone_with_its_data(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    deploy(blog, db=DB | {"image": "mariadb:2"}, web=WEB | {"image": "busybox:2"})
    blog.user.wait(30)
    blog.write("db", "data", "damage")
    blog.run("swarmd stack rollback --with-data --yes --no-resolve-image blog")
    assert {"a row", "damage"} & set(blog.read("db", "data")) == {"a row"}
    assert list_specs(blog)["blog_db"].image == "mariadb"
    blog.survive()


@pytest.mark.parametrize("order", [sorted, docker.reverse])
def test_the_protection_outlasts_the_removal_of_the_stack(stack: Blog, order) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    before = blog.labels("db"), blog.labels("web")
    docker.deploy("blog")
    docker.remove("blog")
    deploy(blog, order, agent={"deploy": {"mode": "global"}}, db=DB, web=WEB)
    assert (blog.labels("db"), blog.labels("web")) == before
    blog.survive()


@pytest.mark.parametrize("end", ["protect --off -y blog", "down --volumes", "volume rm"])
def test_an_ended_protection_does_not_return_with_the_stack(stack: Blog, end: str) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    if end != "volume rm":
        blog.run(f"swarmd {end}")
    docker.remove("blog")
    if end == "volume rm":
        blog.user.wait(30)
        blog.run("swarmd volume rm --old-copies --force")
        blog.run("swarmd volume rm --force blog_data blog_files")
        blog.user.wait(30)
    deploy(blog, db=DB, web=WEB)
    assert {*blog.labels("db"), *blog.labels("web")}.isdisjoint({PROTECTED, *COPIES})


@pytest.mark.parametrize("order", [sorted, docker.reverse])
def test_the_copies_go_on_when_the_owner_of_the_home_is_renamed(stack: Blog, order) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    assert blog.labels("web")[SHARED_HOME] == "blog_db"
    deploy(blog, order, sql=DB, web=WEB)
    assert "snapshot" in blog.run("swarmd volume backups sql")
    blog.survive("sql")


def test_a_home_whose_owner_does_not_return_is_named_and_mended(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    docker.remove("blog")
    warning = deploy(blog, web=WEB).partition("makes the copies")[2]
    assert f"To protect it again: {find_commands(warning)[0]}\n" in blog.run("swarmd status")
    blog.run(f"{find_commands(warning)[0]} --yes")
    assert "Nothing is wrong" in blog.run("swarmd status")
    blog.lose(blog.find_host("web"))
    assert "an upload" in blog.read("web", "files")


def make_two_homes(blog: Blog, operator: str) -> None:
    """Protect db, and add web on the same node (`==`) or on another one (`!=`)."""
    deploy(blog, db=DB)
    blog.write("db", "data", "a row")
    blog.run(f"{PROTECT} blog")
    constraint = f"node.id{operator}{blog.find_host('db').node_id}"
    deploy(blog, db=DB, web=WEB | {"deploy": {"placement": {"constraints": [constraint]}}})
    blog.write("web", "files", "an upload")
    assert blog.labels("web")[SHARED_HOME] == "blog_web"


@pytest.mark.parametrize("order", [sorted, docker.reverse])
def test_a_deployment_joins_two_homes_that_come_to_share_a_volume(hosts: Blog, order) -> None:
    blog = hosts
    make_two_homes(blog, "==")
    blog.user.wait(100)
    warnings = deploy(blog, order, db=DB_WITH_FILES, web=WEB)
    assert blog.labels("db")[SHARED_HOME] == blog.labels("web")[SHARED_HOME]
    assert "no longer" not in warnings
    (backup,) = [command for command in find_commands(warnings) if "volume backup" in command]
    blog.run(backup)
    specs = list_specs(blog)
    deploy(blog, order, db=DB_WITH_FILES, web=WEB)
    assert list_specs(blog) == specs
    blog.survive()


def test_the_risk_of_a_join_is_not_that_the_copies_end(hosts: Blog, monkeypatch) -> None:
    blog = hosts
    make_two_homes(blog, "==")
    risks = []

    def record_risks(*args) -> list[str]:
        risks.extend(list_deployment_risks(*args))
        return list_deployment_risks(*args)

    monkeypatch.setattr("swarmd.api.docker.services.list_deployment_risks", record_risks)
    blog.write_file(db=DB_WITH_FILES, web=WEB)
    blog.run("swarmd stack deploy --detach --resolve-image never -c compose.yaml blog")
    assert set(risks) == {"blog_db joins the home of blog_web, which makes its copies from now on"}


def test_a_deployment_learns_nothing_of_a_home_in_another_stack(hosts: Blog) -> None:
    blog = hosts
    make_two_homes(blog, "!=")
    specs = list_specs(blog)
    stored = specs["blog_db"]
    spec = replace(stored, task_template=specs["blog_web"].task_template)
    with pytest.raises(PreconditionError, match="but blog_web has volume blog_files on"):
        _settle_shared_volumes(blog.view, stored, stored, spec)

    place = f"--constraint node.id=={blog.find_host('db').node_id}"
    home = f"--sticky --label {SHARED_HOME}=shop_db --label {NAMESPACE_LABEL}=shop"
    blog.run(f"{CREATE} --name shop_db {home} {place} --mount src=shop_data,dst=/data busybox")
    blog.user.wait(20)
    spec = replace(spec, labels={**spec.labels, SHARED_HOME: "shop_db"})
    assert _settle_shared_volumes(blog.view, stored, stored, spec) == ("shop_db", [])


def test_the_warnings_on_copies_reveal_no_service_of_another_stack(hosts: Blog) -> None:
    blog = hosts
    make_two_homes(blog, "!=")
    old = list_specs(blog)["blog_db"]
    new = replace(old, labels={**old.labels, SHARED_HOME: "blog_web"})
    assert drop_passed_settings(blog.view, old, new) != old
    foreign = replace(old, labels={**old.labels, NAMESPACE_LABEL: "shop"})
    assert drop_passed_settings(blog.view, foreign, new) == foreign


def test_a_volume_on_another_node_is_refused_until_the_homes_meet(hosts: Blog) -> None:
    blog = hosts
    make_two_homes(blog, "!=")
    specs = list_specs(blog)
    blog.write_file(db=DB_WITH_FILES, web=WEB)
    refusal = docker.deploy("blog").err
    assert "but blog_web has volume blog_files on" in refusal
    assert list_specs(blog) == specs
    blog.run(find_commands(refusal)[0])
    warnings = deploy(blog, db=DB_WITH_FILES, web=WEB)
    assert blog.labels("db")[SHARED_HOME] == blog.labels("web")[SHARED_HOME]
    blog.run(find_commands(warnings)[0])
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("db", "files")


def test_a_former_name_that_returns_beside_its_heir_joins_it(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    deploy(blog, sql=DB, web=WEB)
    deploy(blog, db={"volumes": ["data:/data:ro"]}, sql=DB, web=WEB)
    assert blog.labels("db")[SHARED_HOME] == "blog_sql"
    blog.run("swarmd volume backup blog_sql")
    blog.survive("sql")


def test_two_homes_that_a_deployment_cannot_join_are_left_to_protect(hosts: Blog) -> None:
    blog = hosts
    make_two_homes(blog, "==")
    own_schedule = {"deploy": {"labels": {BACKUP: "@hourly"}}}
    warnings = deploy(blog, docker.reverse, db=DB_WITH_FILES | own_schedule, web=WEB)
    refusal = blog.run("swarmd volume move blog_web", 1)
    assert "blog_db uses volume blog_files too" in refusal
    assert find_commands(refusal)[0] in find_commands(warnings)
    blog.run(f"{find_commands(refusal)[0]} --yes")
    blog.run("swarmd volume move blog_web")
    blog.survive()


def test_a_service_does_not_join_a_home_without_its_mirror(hosts: Blog) -> None:
    blog = hosts
    make_two_homes(blog, "==")
    unmirrored = WEB | {"deploy": {"labels": {MIRROR: ""}}}
    deploy(blog, db=DB, web=unmirrored)
    warnings = deploy(blog, db=DB_WITH_FILES, web=unmirrored)
    assert blog.labels("db")[SHARED_HOME] == "blog_db"
    assert blog.labels("db").keys() >= COPIES
    assert "swarmd protect blog" in find_commands(warnings)


def test_a_backup_under_a_name_that_has_other_data_is_not_promised(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    no_mirror = {"deploy": {"labels": {MIRROR: "", FAILOVER_MAX_LOSS: "1h"}}}
    deploy(blog, sql=DB | no_mirror, web=WEB)
    blog.user.wait(60)

    def forecast(disaster: Disaster) -> Recovery:
        service = blog.view.service_named("blog_sql")
        home = blog.view.node(blog.find_host("sql").node_id)
        now = find_last_backup(blog.view, ("blog_sql", 1)).at
        return forecast_recovery(blog.view, service, 1, home, now, disaster=disaster)

    assert forecast(Disaster.HOME_DIES).method is Method.FAILOVER
    assert not forecast(Disaster.ALL_HOSTS_LOST).risk

    blog.run(f"{CREATE} --name blog_db busybox")
    blog.user.wait(130)
    assert forecast(Disaster.HOME_DIES).method is Method.RESTORE
    for disaster in Disaster:
        assert forecast(disaster).risk == UNREADABLE_BACKUP
    status = blog.run("swarmd status")
    assert UNREADABLE_BACKUP in status
    blog.run(find_commands(status)[0])
    assert forecast(Disaster.HOME_DIES).method is Method.FAILOVER
    assert not forecast(Disaster.ALL_HOSTS_LOST).risk


def test_a_backup_is_readable_after_a_return_to_the_name_that_made_it(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    deploy(blog, sql=DB, web=WEB)
    deploy(blog, db=DB, web=WEB)
    backup = find_last_backup(blog.view, ("blog_db", 1))
    assert backup.former_names["blog_db"] == backup.id
    assert is_readable(blog.view, blog.view.service_named("blog_db"), 1, backup)
    blog.run("swarmd volume restore blog_db")
    assert "a row" in blog.read("db", "data")


def test_the_mirror_goes_on_after_an_import_into_one_of_its_volumes(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    with tarfile.open("files.tar", "w") as archive:
        archive.addfile(tarfile.TarInfo("imported"), io.BytesIO())
    blog.run("swarmd volume import --replace blog_web:/files files.tar")
    blog.user.wait(20)
    assert "Wait until the mirror has its copy" in blog.run("swarmd status")
    blog.user.wait(130)
    assert "Nothing is wrong" in blog.run("swarmd status")


def test_a_deployment_covers_new_volumes_and_starts_no_second_writer(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    readers = {"reader": {"volumes": ["files:/files:ro"]}, "cache": {"volumes": ["more:/more"]}}
    warnings = deploy(blog, db=DB | START_FIRST, web=WEB, idle=START_FIRST, **readers)
    assert "blog_db keeps the order stop-first" in warnings
    specs = list_specs(blog)
    assert specs["blog_db"].update_config.order is UpdateOrder.STOP_FIRST
    assert specs["blog_idle"].update_config.order is UpdateOrder.START_FIRST
    assert STICKY not in blog.labels("idle")
    assert blog.labels("cache").keys() >= COPIES
    blog.survive()
    assert blog.find_host("reader") is blog.find_host("web")


def test_a_stack_file_over_a_project_keeps_its_protection_and_its_volumes(hosts: Blog) -> None:
    blog = hosts
    state = {"volumes": ["files:/files", "/state"]}
    blog.deploy(web=conftest.WEB | state)
    blog.write("web", "at.web.state", "a session")
    blog.run(PROTECT)
    assert "no longer" not in deploy(blog, db=DB, web=state)
    assert "a session" in find_rows(blog, "blog_web", "blog_at.web.state")[1]
    blog.up(db=conftest.DB, web=conftest.WEB | state)
    blog.survive()
    assert "a session" in find_rows(blog, "blog_web", "blog_at.web.state")[1]


def test_one_service_of_a_stack_is_protected_alone(hosts: Blog) -> None:
    blog = hosts
    services = {"db": DB, "web": WEB | START_FIRST}
    deploy(blog, **services)
    blog.write("db", "data", "a row")
    blog.run(f"{PROTECT} blog_db")
    assert "blog_web" not in deploy(blog, **services).replace("volume blog_files", "")
    assert blog.labels("web").keys().isdisjoint({STICKY, *COPIES})
    blog.lose(blog.find_host("db"))
    assert "a row" in blog.read("db", "data")
    blog.run("swarmd protect --off -y blog_db")
    assert {*blog.labels("db"), *blog.labels("web")}.isdisjoint({PROTECTED, *COPIES})


def test_a_renamed_service_that_was_left_out_finds_its_rows(stack: Blog) -> None:
    stack.run(f"{PROTECT} blog_web")
    assert "does not cover the volumes of blog_pg" in deploy(stack, pg=DB, web=WEB)
    assert SHARED_HOME not in stack.labels("pg")
    assert "a row" in stack.read("pg", "data")
    assert find_last_backup(stack.view, ("blog_pg", 1)) is None


def test_a_release_stops_and_saves_no_service_that_was_left_out(stack: Blog) -> None:
    stack.run(f"{PROTECT} blog_web")
    tasks = set(stack.view.tasks_of(stack.view.service_named("blog_db").id))
    deploy(stack, db=DB, web=WEB | {"image": "app:2"})
    assert set(stack.view.tasks_of(stack.view.service_named("blog_db").id)) == tasks
    assert "a row" not in str(stack.world.storage.contents)
    said = stack.run("swarmd stack rollback --with-data --yes --no-resolve-image blog")
    assert "the data of blog_db.1 was not saved" in said


def test_a_save_that_a_label_asks_for_waits_for_the_task_of_a_former_name(stack: Blog) -> None:
    web = WEB | {"deploy": {"labels": {"swarmd.save-before-release": "yes"}}}
    deploy(stack, db=DB, web=web)
    stack.run(f"{PROTECT} blog_web")
    deploy(stack, pg=DB, web=web)
    assert "a row" in stack.read("pg", "data")
    assert find_last_backup(stack.view, ("blog_pg", 1))


def test_a_name_that_was_left_out_returns_to_a_protected_volume(stack: Blog) -> None:
    stack.run(f"{PROTECT} blog_web")
    deploy(stack, pg=DB, web=WEB)
    stack.run(f"{PROTECT} blog")
    assert "blog_db is protected like its stack" in deploy(stack, db=DB, web=WEB)
    stack.survive()


def test_a_service_outside_the_stacks_has_trial_undo_and_fail_over(hosts: Blog) -> None:
    blog = hosts
    create = f"{CREATE} --name pg --mount src=rows,dst=/var/lib/postgresql/data postgres:16"
    blog.run(create)
    add_row(blog, "pg", "rows", "a row")
    blog.run("swarmd token create --role deploy --stack 'p*' ci")
    said = blog.run(f"{PROTECT} pg")
    assert "Make pg a stack of its own" in said
    assert "The rights of ci" in said
    assert blog.run("swarmd protect --trial pg").count("works.") == 2

    blog.run(f"{UPDATE} --image postgres:17 pg")
    blog.user.wait(30)
    add_row(blog, "pg", "rows", "damage")
    blog.run("swarmd stack rollback --with-data --yes --no-resolve-image pg")
    assert {"a row", "damage"} & set(find_rows(blog, "pg", "rows")[1]) == {"a row"}

    assert "stays protected" in blog.run(f"{UPDATE} --label-rm {NAMESPACE_LABEL} pg")
    blog.run("swarmd service rm pg")
    assert "stays protected" in blog.run(create)
    blog.user.wait(120)
    blog.lose(find_rows(blog, "pg", "rows")[0])
    blog.user.wait(60)
    assert "a row" in find_rows(blog, "pg", "rows")[1]


def test_the_anonymous_volume_of_a_database_gets_a_name(
    hosts: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(client, target, *args):
        if target.endswith("/homes"):
            raise KeyboardInterrupt
        return post(client, target, *args)

    blog = hosts
    post = Client.post
    name = "blog_at.db.var.lib.mysql"
    services = {"db": {"image": "mariadb:1"}, "web": {"image": "app:1"}}
    blog.world.registry.volumes["app:1"] = ("/cache", "/tmp/scratch")
    blog.world.registry.volumes["mariadb:1"] = ("/var/lib/mysql",)
    deploy(blog, **services)
    (anonymous,) = blog.find_host("db").engine.volumes
    add_row(blog, "blog_db", anonymous, "a row")
    with monkeypatch.context() as patch:
        patch.setattr(Client, "post", interrupt)
        blog.run(f"{PROTECT} blog", 130)
    said = blog.run(f"{PROTECT} blog")
    assert "/cache of blog_web, an anonymous volume" in said
    assert "/tmp/scratch of blog_web, where each new task starts empty" in said
    assert "web.1" not in said
    deploy(blog, **services)
    blog.run("swarmd stack rollback --no-resolve-image blog 1")
    blog.user.wait(60)
    blog.lose(find_rows(blog, "blog_db", name)[0])
    blog.user.wait(60)
    assert "a row" in find_rows(blog, "blog_db", name)[1]
    blog.run("swarmd protect --off -y blog")
    assert "keeps its volume at /var/lib/mysql" in deploy(blog, **services)
    assert "a row" in find_rows(blog, "blog_db", name)[1]


def move_without_data(blog: Blog, name: str) -> Machine:
    """The service runs on the other host, on a new volume.  Returns the host that it has left."""
    blog.run(f"{UPDATE} --label-add {STICKY}=no blog_{name}")
    first = blog.find_host(name)
    blog.run(f"swarmd node update --availability drain {first.name}")
    blog.user.wait(30)
    blog.run(f"swarmd node update --availability active {first.name}")
    blog.run(f"{UPDATE} --label-rm {STICKY} blog_{name}")
    blog.user.wait(20)
    assert blog.find_host(name) is not first
    return first


def test_a_service_without_a_task_is_protected_where_it_is_bound(stack: Blog) -> None:
    blog = stack
    other = blog.find_host("db")
    other.engine.volume("blog_files", {})
    blog.run("swarmd service scale blog_web=0")
    blog.user.wait(20)
    assert f"{other.name} has a volume blog_files too" in blog.run("swarmd protect blog", 1)
    assert "while it is scaled to 0" in blog.run(f"{PROTECT} blog_web", 1)
    assert "while it is scaled to 0" in blog.run(f"{PROTECT} blog")
    deploy(blog, db=DB, web=WEB)
    assert "an upload" in blog.read("web", "files")
    assert blog.labels("web").keys() >= COPIES


def test_a_service_that_has_never_run_needs_a_choice_among_its_volumes(hosts: Blog) -> None:
    blog = hosts
    first, other = blog.world.machines[1:]
    for host in (first, other):
        host.engine.volume("blog_files", {})
        host.engine.directories[host.engine.locate("blog_files")] = (f"of {host.name}",)
    deploy(blog, db=DB, web=WEB | {"deploy": {"replicas": 0}})
    refusal = blog.run(f"{PROTECT} blog", 1)
    (mark,) = (command for command in find_commands(refusal) if command.endswith(other.name))
    blog.run(mark)
    blog.run(f"{PROTECT} blog")
    deploy(blog, db=DB, web=WEB)
    assert f"of {first.name}" in blog.read("web", "files")


def test_a_service_that_has_left_its_data_is_protected_only_after_a_choice(stack: Blog) -> None:
    """Otherwise the empty volume gets the copies, and a fail-over sets the real one aside."""
    blog = stack
    first = move_without_data(blog, "db")
    copy = LeftCopy(
        node_id=first.node_id, hostname=first.name, names=("blog_data",), left_at=blog.view.time
    )
    # Only version 0.6 makes such a record.
    change = PutSlotVolumes(record=SlotVolumes(service="blog_db", slot=1, left=(copy,)))
    write = Write(request_id=RequestID(""), principal="test", decide=lambda *_: [change])
    leader = blog.swarm.first
    blog.swarm.loop.run_until_complete(leader.manager.store.write(write))
    assert f"the data that it left on {first.name}" in blog.run(f"{PROTECT} blog", 1)
    assert STICKY not in blog.labels("db")
    blog.run(find_commands(blog.run("swarmd status", 1))[0])
    blog.user.wait(20)
    blog.run(f"{PROTECT} blog")
    blog.survive()


def test_a_service_that_keeps_restarting_is_bound_to_its_volume(hosts: Blog) -> None:
    blog = hosts
    blog.run(f"{CREATE} --name pg --restart-delay 30s --mount src=rows,dst=/rows busybox")
    add_row(blog, "pg", "rows", "a row")
    host, _ = find_rows(blog, "pg", "rows")
    other = next(machine for machine in blog.world.machines[1:] if machine is not host)
    blog.run(f"swarmd node update --availability pause {other.name}")
    (container,) = host.engine.containers
    blog.swarm.loop.call_soon(host.engine.exited, container, 1)
    blog.user.wait(2)
    blog.run(f"swarmd node update --availability active {other.name}")
    assert f"Keep pg with the data on {host.name}" in blog.run(f"{PROTECT} pg")
    assert "a row" in find_rows(blog, "pg", "rows")[1]


def test_replicas_with_a_volume_each_get_backups(hosts: Blog) -> None:
    blog = hosts
    services = {"web": WEB | {"deploy": {"replicas": 2}}}
    deploy(blog, **services)
    for host in blog.world.machines[1:]:
        host.engine.directories[host.engine.locate("blog_files")] += (f"of {host.name}",)
    assert "Keep each replica of web" in blog.run(f"{PROTECT} blog")
    deploy(blog, **services)
    assert blog.labels("web").keys() & {SHARED_HOME, STICKY, *COPIES} == {STICKY, BACKUP}
    assert all(f"of {name}" in str(blog.world.storage.contents) for name in ("h2", "h3"))


def test_the_settings_of_the_file_win(hosts: Blog) -> None:
    blog = hosts
    db = DB | {"deploy": {"labels": {STICKY: "yes", BACKUP: "@weekly"}}}
    deploy(blog, db=db, web=WEB)
    blog.write("db", "data", "a row")
    blog.write("web", "files", "an upload")
    blog.run(f"{PROTECT} blog")
    blog.run("swarmd stack rollback --no-resolve-image blog 1")
    assert blog.labels("db").keys() >= COPIES
    deploy(blog, db=db, web=WEB | {"deploy": {"labels": {STICKY: "yes", BACKUP: "@hourly"}}})
    assert (blog.labels("db")[BACKUP], blog.labels("web")[BACKUP]) == ("@weekly", "@hourly")
    blog.user.wait(120)
    blog.lose(blog.find_host("db"))
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("web", "files")


def test_what_cannot_be_protected_is_refused_before_any_change(hosts: Blog) -> None:
    def on(hostname: str) -> dict:
        return {"deploy": {"placement": {"constraints": [f"node.hostname=={hostname}"]}}}

    blog = hosts
    everywhere = {"deploy": {"mode": "global"}}
    refusals = {
        "start-first": {"web": REPLICAS_START_FIRST},
        # Once a single replica has had the volume, several would share its data.
        "share volume blog_files on": {"web": WEB | {"deploy": {"replicas": 3}}},
        "shares a volume, but it is global": {"web": WEB, "agent": WEB | everywhere},
        "blog_agent: it is global": {"agent": WEB | everywhere},
        "different volumes of one name": {"web": WEB | on("h2"), "worker": WEB | on("h3")},
        "no data in named local volumes": {"web": {"volumes": ["/srv:/srv:ro"]}},
    }
    for words, services in refusals.items():
        deploy(blog, **services)
        specs = list_specs(blog)
        assert words in blog.run(f"{PROTECT} blog", 1)
        assert list_specs(blog) == specs
        docker.remove("blog")
        blog.user.wait(10)
    assert "no stack or service shop" in blog.run(f"{PROTECT} shop", 1)
    assert "not both" in blog.run(f"{PROTECT} -p blog blog", 1)
    for name in ("blog", "other"):
        blog.run(
            f"{CREATE} --name {name} --constraint node.hostname==h2 --mount src=vol,dst=/v busybox"
        )
    assert "uses volume vol too" in blog.run(f"{PROTECT} other", 1)
    blog.run("swarmd service rm other")
    refusal = blog.run(f"{PROTECT} blog", 1)
    assert not any(machine.engine.has_pool for machine in blog.world.machines)
    assert not blog.view.secrets()
    blog.user.follow(blog.swarm.first, refusal)
    blog.user.wait(10)
    blog.run(f"{PROTECT} blog")


def test_the_advice_against_start_first_leads_to_a_protection(hosts: Blog) -> None:
    deploy(hosts, web=REPLICAS_START_FIRST)
    hosts.user.follow(hosts.swarm.first, hosts.run(f"{PROTECT} blog", 1))
    assert "Keep each replica of web" in hosts.run(f"{PROTECT} blog")


def test_a_single_replica_with_start_first_is_protected_and_updated_as_before(hosts: Blog) -> None:
    two_writers = {"deploy": START_FIRST["deploy"] | {"labels": {"swarmd.two-writers": "yes"}}}
    services = {"db": DB | START_FIRST, "web": WEB | two_writers}
    deploy(hosts, **services)
    assert "another host starts db and web" in hosts.run(f"{PROTECT} blog")
    deploy(hosts, **services)
    specs = list_specs(hosts)
    assert specs["blog_db"].update_config.order is UpdateOrder.STOP_FIRST
    assert specs["blog_web"].update_config.order is UpdateOrder.START_FIRST


def test_a_limited_caller_keeps_the_protection_with_a_deployment(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    on_workers = {"deploy": {"placement": {"constraints": ["node.role==worker"]}}}
    deploy(blog, db=DB | on_workers)
    blog.write("db", "data", "a row")
    blog.run(f"{PROTECT} blog")
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, stacks=("blog",)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tests.advice.Request", partial(Request, caller=caller))
        assert "stays protected" in deploy(blog, db=DB | on_workers)
        deploy(blog, sql=DB | on_workers)
    assert blog.labels("sql").keys() >= {BACKUP, MIRROR}
    assert "a row" in blog.read("sql", "data")


@pytest.mark.parametrize("name", ["db", "sql"])
def test_a_limited_caller_gets_no_copies_of_a_managers_data(one_host: Blog, name: str) -> None:
    """The grant `managers` is needed under the home's former name, and under a new one."""
    blog = one_host
    deploy(blog, db=DB)
    blog.write("db", "data", "a row")
    blog.grow("worker")
    blog.run(f"{PROTECT} blog")
    docker.remove("blog")
    blog.user.wait(30)
    blog.write_file(**{name: DB})
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, stacks=("blog",)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tests.advice.Request", partial(Request, caller=caller))
        assert "node h1 needs the grant managers" in docker.deploy("blog").err
    assert not blog.view.services()


def test_a_limited_caller_gets_no_backup_of_a_managers_volume_by_a_rename(one_host: Blog) -> None:
    blog = one_host
    deploy(blog, db=DB | {"deploy": {"labels": {STICKY: "yes"}}})
    blog.grow("worker")
    blog.user.turn_to(blog.swarm.first)
    docker.remove("blog")
    blog.user.wait(30)
    blog.write_file(sql=DB | {"deploy": {"labels": {STICKY: "yes", MIRROR: "10s"}}})
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, stacks=("blog",)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tests.advice.Request", partial(Request, caller=caller))
        assert "node h1 needs the grant managers" in docker.deploy("blog").err


@pytest.mark.parametrize("way", ["up", "docker"])
def test_a_home_that_has_lost_its_owner_is_a_problem(one_host: Blog, way: str) -> None:
    blog = one_host
    blog.write_file(db=DB | {"volumes": [*DB["volumes"], *WEB["volumes"]]}, web=WEB)
    if way == "up":
        blog.run(UP)
    else:
        docker.deploy("blog")
    blog.user.wait(20)
    blog.run(f"{PROTECT} blog")
    owner = blog.labels("web")[SHARED_HOME]
    blog.run(f"swarmd service rm {owner}")
    blog.user.wait(20)
    status = blog.run("swarmd status")
    assert "is no longer protected" in status
    assert ("its folder: swarmd up" if way == "up" else "again: swarmd protect blog") in status
    blog.run(UP if way == "up" else f"{PROTECT} blog")
    blog.user.wait(30)
    assert "is no longer protected" not in blog.run("swarmd status")
    assert any(BACKUP in spec.labels for spec in list_specs(blog).values())


@pytest.mark.parametrize("way", ["up", "docker"])
def test_a_deployment_that_is_under_way_is_awaited(hosts: Blog, way: str) -> None:
    blog = hosts
    blog.write_file(db=conftest.DB | {"deploy": {"update_config": {"monitor": "40s"}}})
    if way == "up":
        docker.deploy("blog")
        blog.user.wait(50)
        blog.run(f"{UP} -d")
    else:
        docker.deploy("blog")
        blog.user.wait(0.1)
    said = blog.run(f"{PROTECT} blog")
    assert "Waiting for the deployment of blog" in said
    assert "another host starts db" in said


def test_a_deployment_that_outlasts_the_wait_is_refused_before_any_pool(hosts: Blog) -> None:
    blog = hosts
    blog.write_file(db=conftest.DB | {"deploy": {"update_config": {"monitor": "10m"}}})
    docker.deploy("blog")
    blog.user.wait(50)
    blog.run(f"{UP} -d")
    assert "a deployment of blog is under way" in blog.run(f"{PROTECT} blog", 1)
    assert not any(machine.engine.has_pool for machine in blog.world.machines)
    assert not blog.view.secrets()


def test_the_console_protects_and_tries_a_stack(stack: Blog) -> None:
    blog = stack
    blog.swarm.loop.run_until_complete(set_up_backups(SimClient(blog.world), blog.swarm.first))
    assert any("Keep db with the data" in line for line in do(blog, "protect")["lines"])
    assert judge() == ("protected", "")
    do(blog, "trial")
    assert sum(
        op.action == "trial" and op.phase == "done" for op in blog.view.operations().values()
    )


def test_a_host_that_is_cut_off_stops_the_tasks_from_before_the_protection(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    host = blog.find_host("db")
    blog.swarm.cut_off(host)
    blog.user.wait(90)
    assert all(container.status != "running" for container in host.engine.containers.values())
    assert blog.find_host("db") not in (None, host)
    assert "a row" in blog.read("db", "data")


def test_a_fence_is_removed_if_the_protection_ends_while_swarmd_restarts(stack: Blog) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    host = blog.find_host("db")
    assert Story.has_fence(host)
    blog.stop(host)
    blog.run("swarmd protect --off -y blog")
    blog.start(host)
    blog.user.wait(20)
    assert (blog.find_host("db"), Story.has_fence(host)) == (host, False)


@pytest.mark.parametrize("order", [sorted, docker.reverse])
def test_a_rollback_across_a_rename_to_before_the_protection_keeps_it(stack: Blog, order) -> None:
    blog = stack
    blog.run(f"{PROTECT} blog")
    deploy(blog, order, sql=DB, web=WEB)
    blog.user.wait(100)
    blog.run("swarmd volume move blog_sql")
    blog.run("swarmd stack rollback --no-resolve-image blog 1")
    blog.run("swarmd volume backup blog_db")  # its last one is from before the rename
    blog.survive()


def test_a_rename_while_the_home_is_lost_starts_nothing_empty(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    blog.run("swarmd node update --availability pause h1")
    deploy(blog, db=DB, web=WEB)
    blog.write("db", "data", "a row")
    blog.write("web", "files", "an upload")
    blog.run(f"{PROTECT} blog")
    node_id = blog.find_host("db").node_id
    blog.lose(blog.find_host("db"))
    blog.run(f"swarmd node rm --force {node_id}")
    assert "deploy the former file" in deploy(blog, sql=DB, web=WEB)
    assert (blog.find_host("sql"), blog.find_host("web")) == (None, None)
    assert "has lost its data" in blog.run("swarmd protect -y blog", 1)
    deploy(blog, db=DB, web=WEB)
    blog.run("swarmd volume restore --lost")
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("web", "files")
