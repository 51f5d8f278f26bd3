"""Each way back keeps a service at the home of its data, and its protection as it is now."""

import contextlib
from functools import partial

import pytest

from swarmd.api.message import Request
from swarmd.model.deployment.rollout import SAVE_BEFORE_RELEASE
from swarmd.model.settings import BACKUP, STICKY, home_label
from swarmd.model.spec import UpdateOrder
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, PROTECTED, SHARED_HOME
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.store.saves import find_data
from tests.advice import find_commands
from tests.sim.commands import docker
from tests.unit.protection.conftest import DB, PROTECT, UP, WEB, Blog

pytestmark = pytest.mark.slow

COPIES = {BACKUP, MIRROR, FAILOVER_MAX_LOSS}
UPDATE = "swarmd service update -d --no-resolve-image"
#: Its tasks find no node, so the update neither ends nor touches the data.
STALL = f"{UPDATE} --constraint-add node.labels.none==yes"
#: With these, a stalled update goes back by itself.
GIVE_UP = "--update-failure-action rollback --progress-deadline 20s"
STACK_DB = {"image": "mariadb", "volumes": ["data:/var/lib/mysql"]}


@contextlib.contextmanager
def as_operator(stacks: tuple[str, ...] = ()):
    caller = Caller(name="olga", rights=Rights(role=UserRole.OPERATE, stacks=stacks))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tests.advice.Request", partial(Request, caller=caller))
        yield


def read_spec(blog: Blog, name: str):
    return blog.view.spec(blog.view.service_named(f"blog_{name}"))


def deploy_stack(blog: Blog, **db: object) -> None:
    """A stack whose database has no home, and runs beside three other tasks: it would move."""
    blog.grow()
    blog.write_file(db=STACK_DB | db, web={})
    blog.run("swarmd stack deploy --detach=false --resolve-image never -c compose.yaml blog")
    blog.write("db", "data", "a row")
    place = f"--constraint node.hostname=={blog.find_host('db').name}"
    blog.run(f"swarmd service create --no-resolve-image --name load --replicas 3 {place} busybox")


def check_home(blog: Blog, host) -> None:
    blog.user.wait(40)
    assert "a row" in blog.read("db", "data")
    blog.run(f"{UPDATE} --force blog_db")
    blog.user.wait(20)
    assert blog.find_host("db") is host


def test_a_stack_file_takes_a_project_back_on_the_node_with_its_data(one_host: Blog) -> None:
    blog = one_host
    deploy_stack(blog)
    host = blog.find_host("db")
    blog.up(db=DB, web={"restart": "always"})
    blog.write_file(db=STACK_DB, web={})
    for _ in range(2):
        blog.run("swarmd stack deploy --detach=false --resolve-image never -c compose.yaml blog")
        blog.user.wait(20)
        assert blog.find_host("db") is host
        assert "a row" in blog.read("db", "data")


def deploy_file(blog: Blog, program: str = "swarmd", **keys: object) -> None:
    """Deploy a stack file with two services that share a volume.  Both get the `keys`."""
    blog.write_file(db=STACK_DB | keys, web={"volumes": ["data:/data"], **keys})
    if program == "swarmd":
        blog.run("swarmd stack deploy --detach --resolve-image never -c compose.yaml blog")
    else:
        blog.user.turn_to(blog.swarm.first)
        ran = docker.deploy("blog")
        assert ran.code == 0, ran.err
    blog.user.wait(20)


@pytest.fixture
def project(one_host: Blog) -> Blog:
    """An unprotected project of `up`, whose two services share a home on h2."""
    one_host.grow()
    one_host.run(f"swarmd node update --label-add {home_label('blog_db', 1)}=yes h2")
    one_host.up(db=DB, web={"volumes": ["data:/data"], "restart": "always"})
    one_host.write("db", "data", "a row")
    return one_host


@pytest.mark.parametrize("program", ["docker", "swarmd"])
def test_the_home_of_up_outlasts_each_deployment_of_a_stack_file(
    project: Blog, program: str
) -> None:
    blog = project
    deploy_file(blog, program)
    specs = [read_spec(blog, name) for name in ("db", "web")]
    for _ in range(2):
        deploy_file(blog, program)
    blog.run("swarmd node update --availability drain h2")
    blog.user.wait(60)
    assert blog.find_host("db").name != "h2"
    assert [read_spec(blog, name) for name in ("db", "web")] == specs
    blog.run("swarmd node update --availability active h2")
    assert "a row" in blog.read("db", "data")


@pytest.mark.parametrize("sticky", ["yes", "no"])
@pytest.mark.parametrize("is_first", [True, False], ids=["at once", "later"])
def test_a_stack_file_that_has_had_the_label_decides_on_the_home_of_up(
    project: Blog, sticky: str, is_first: bool
) -> None:
    blog = project
    host = blog.find_host("db")
    if not is_first:
        deploy_file(blog)
    deploy_file(blog, deploy={"labels": {STICKY: sticky}})
    assert blog.labels("db")[STICKY] == sticky
    if sticky == "yes":
        blog.run(f"{UPDATE} --force blog_web")
        check_home(blog, host)
        assert blog.find_host("web") is host
    deploy_file(blog)
    assert not {STICKY, SHARED_HOME} & {*blog.labels("db"), *blog.labels("web")}


def test_a_renamed_service_returns_to_the_home_of_up(project: Blog) -> None:
    blog = project
    host = blog.find_host("db")
    place = f"--constraint node.hostname=={host.name}"
    blog.run(f"swarmd service create --no-resolve-image --name load --replicas 3 {place} busybox")
    for _ in range(2):
        deploy_file(blog, "docker")
    blog.write_file(sql=STACK_DB, web={"volumes": ["data:/data"]}, cache={})
    for _ in range(2):
        assert docker.deploy("blog").code == 0
        blog.user.wait(30)
        assert blog.find_host("sql") is blog.find_host("web") is host
        assert "a row" in blog.read("sql", "data")
        assert STICKY not in blog.labels("cache")


def deploy_with_docker(blog: Blog, *names: str) -> None:
    """Deploy these services, in this order.  All mount the project's volume."""
    blog.write_file(**{name: {"volumes": ["data:/data"]} for name in names})
    blog.user.turn_to(blog.swarm.first)
    ran = docker.deploy("blog", list)
    assert ran.code == 0, ran.err
    blog.user.wait(30)


@pytest.mark.parametrize(
    "steps",
    [
        "sql db web",
        "sql",
        "db;sql",
        "db web;sql app",
        "db web;rm;db web",
        "db web;rm;web db",
        "db web;rm;sql",
        "db;drain;sql",
    ],
)
def test_a_new_service_stays_with_the_volume_of_up(project: Blog, steps: str) -> None:
    """Each step removes the stack, drains the home, or deploys the services that it names."""
    blog = project
    for step in steps.split(";"):
        if step == "rm":
            docker.remove("blog")
            blog.user.wait(30)
        elif step == "drain":
            blog.run("swarmd node update --availability drain h2")
            blog.user.wait(30)
        else:
            deploy_with_docker(blog, *step.split())
    names = step.split()
    deploy_with_docker(blog, *names)
    blog.run("swarmd node update --availability drain h2")
    blog.user.wait(60)
    (home,) = {blog.find_host(name).name for name in names}
    assert home != "h2"
    blog.run("swarmd node update --availability active h2")
    assert all("a row" in blog.read(name, "data") for name in names)
    blog.run(f"swarmd volume move blog_{names[0]} h2")
    assert all("a row" in blog.read(name, "data") for name in names)
    assert {blog.find_host(name).name for name in names} == {"h2"}


def test_a_rename_does_not_bring_back_a_home_that_the_file_has_ended(project: Blog) -> None:
    blog = project
    deploy_with_docker(blog, "db")
    blog.write_file(db={"volumes": ["data:/data"], "deploy": {"labels": {STICKY: "no"}}})
    assert docker.deploy("blog").code == 0
    blog.user.wait(30)
    deploy_with_docker(blog, "sql")
    assert STICKY not in blog.labels("sql")


def test_an_update_ends_the_home_of_up_and_a_stack_file_does_not_bring_it_back(
    project: Blog,
) -> None:
    blog = project
    deploy_file(blog)
    blog.run(f"{UPDATE} --label-rm {STICKY} --label-rm {SHARED_HOME} blog_web")
    assert STICKY not in blog.labels("web")
    deploy_file(blog)
    assert STICKY not in blog.labels("web")


@pytest.mark.parametrize("name", ["db", "sql"])
def test_a_failed_first_up_leaves_the_database_with_its_data(one_host: Blog, name: str) -> None:
    blog = one_host
    deploy_stack(blog)
    host = blog.find_host("db")
    if name != "db":
        blog.run("swarmd -p blog stop db")
    blog.write_file(**{name: DB, "web": {"image": "broken", "restart": "always"}})
    blog.run(UP, 1)
    blog.user.wait(10)
    if name != "db":  # it has started on the data, so it goes back only by hand
        blog.run("swarmd stack rollback --no-resolve-image blog 1")
    assert "blog_db stays sticky" in blog.run("swarmd stack history --json blog")
    check_home(blog, host)


@pytest.mark.parametrize(
    "commands",
    [
        ["stack rollback -d --no-resolve-image blog 1"],
        ["down", "stack rollback -d --no-resolve-image blog 1"],
        ["service rollback -d blog_db"],
    ],
    ids=" then ".join,
)
def test_a_rollback_to_before_up_keeps_the_home(one_host: Blog, commands: list[str]) -> None:
    blog = one_host
    deploy_stack(blog, deploy={"update_config": {"order": "start-first"}})
    host = blog.find_host("db")
    blog.up(db=DB, web={})
    said = "".join(blog.run(f"swarmd {command}") for command in commands)
    assert "db stays sticky" in said
    assert read_spec(blog, "db").update_config.order is UpdateOrder.STOP_FIRST
    check_home(blog, host)


@pytest.mark.parametrize("way", ["abort", "rollback --last-good", "by itself"])
def test_a_failed_update_keeps_the_home_that_it_has_brought(one_host: Blog, way: str) -> None:
    blog = one_host
    deploy_stack(blog)
    host = blog.find_host("db")
    blog.run(f"{STALL} --sticky {GIVE_UP if way == 'by itself' else ''} blog_db")
    blog.user.wait(10)
    if way != "by itself":
        assert "stays sticky" in blog.run(f"swarmd service {way} -d blog_db")
    check_home(blog, host)


@pytest.mark.parametrize(
    "former", [{"volumes": []}, {"deploy": {"labels": {STICKY: "no"}}}], ids=["no data", "opt-out"]
)
def test_a_spec_that_needs_no_home_gets_none(one_host: Blog, former: dict) -> None:
    blog = one_host
    blog.up(db=DB | former)
    before = read_spec(blog, "db")
    blog.up(db=DB)
    blog.run("swarmd service rollback blog_db")
    assert read_spec(blog, "db") == before


@pytest.mark.parametrize("stacks", [(), ("blog",)])
def test_an_operators_rollback_keeps_the_protection(blog: Blog, stacks: tuple[str, ...]) -> None:
    blog.run(PROTECT)
    before = blog.labels("db"), blog.labels("web")
    with as_operator(stacks):
        said = blog.run("swarmd service rollback blog_db")
        blog.run("swarmd service rollback blog_web")
    assert "no longer" not in said
    assert (blog.labels("db"), blog.labels("web")) == before
    blog.survive()
    blog.run(f"{find_commands(said)[0]} --yes")
    assert PROTECTED not in blog.labels("db")


def test_an_operator_cannot_return_to_a_spec_that_turns_a_copy_off(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.run(PROTECT)
    blog.up(db=DB | {"deploy": {"labels": {BACKUP: ""}}})
    blog.up(db=DB | {"deploy": {"labels": {BACKUP: "@hourly"}}})
    with as_operator():
        assert "needs the role deploy" in blog.run("swarmd service rollback blog_db", 1)
        assert "needs the role deploy" in blog.run(f"{UPDATE} --label-rm {BACKUP} blog_db", 1)
        assert "needs the role deploy" in blog.run("swarmd stack rollback blog 1", 1)
    assert "no longer backed up" in blog.run("swarmd service rollback blog_db")


@pytest.mark.parametrize("way", ["abort", "rollback --last-good", "by itself"])
def test_the_last_good_version_does_not_bring_back_an_ended_protection(blog: Blog, way) -> None:
    blog.run(PROTECT)
    blog.run(f"{STALL} {GIVE_UP if way == 'by itself' else ''} blog_db")
    blog.run("swarmd protect --off -y")
    if way != "by itself":
        assert "not get its protection back" in blog.run(f"swarmd service {way} -d blog_db")
    blog.user.wait(40)
    assert "a row" in blog.read("db", "data")
    assert blog.labels("db").keys().isdisjoint({PROTECTED, *COPIES})


def test_a_rollback_after_the_end_names_the_way_to_protect_again(blog: Blog) -> None:
    blog.run(PROTECT)
    blog.run("swarmd protect --off -y")
    said = blog.run("swarmd service rollback blog_db")
    blog.run("swarmd service rollback blog_web")
    assert {*blog.labels("db"), *blog.labels("web")}.isdisjoint({PROTECTED, *COPIES})
    blog.run(f"{find_commands(said)[0]} --yes")
    blog.survive()


def test_a_rollback_to_an_image_from_before_the_protection_saves_nothing(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB, web={"restart": "always"})
    blog.run(f"{STALL} --image app:2 --update-order start-first blog_web")
    blog.run(PROTECT)
    blog.user.wait(20)
    saved = find_data(blog.view, "blog")
    with as_operator():
        assert "stays protected" in blog.run("swarmd service abort -d blog_web")
    blog.user.wait(20)
    assert find_data(blog.view, "blog") == saved
    assert read_spec(blog, "web").image == "busybox:latest"
    assert PROTECTED in blog.labels("web")


def test_a_rollback_undoes_a_change_of_the_schedule(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.run(PROTECT)
    blog.run(f"{UPDATE} --backup @hourly blog_db")
    blog.run("swarmd service rollback blog_db")
    assert blog.labels("db")[BACKUP] == "@daily"


def test_a_failed_stack_deployment_does_not_end_the_protection(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB)
    blog.run(PROTECT)
    before = blog.labels("db"), blog.labels("web")
    # Unasked, a database does not go back from an image that may be another.
    goes_back = {"deploy": {"update_config": {"failure_action": "rollback"}}}
    blog.write_file(db=STACK_DB | goes_back, web={"image": "broken"})
    blog.run("swarmd stack deploy --atomic --resolve-image never -c compose.yaml blog", 1)
    assert (blog.labels("db"), blog.labels("web")) == before


def test_a_service_does_not_go_back_to_the_home_of_a_former_name(blog: Blog) -> None:
    blog.run(PROTECT)
    blog.run("swarmd stop")
    blog.up(sql=DB, web=WEB | {"depends_on": []})
    before = blog.labels("web")
    blog.run("swarmd service rollback -d blog_web")
    kept = (SHARED_HOME, PROTECTED, *COPIES)
    assert list(map(blog.labels("web").get, kept)) == list(map(before.get, kept))


def test_a_restored_version_does_not_wait_for_the_save_that_has_failed(one_host: Blog, monkeypatch):
    async def fail(*_args: object) -> None:
        raise OSError("the repository is away")

    blog = one_host
    deploy_stack(blog)
    host = blog.find_host("db")
    blog.swarm.loop.run_until_complete(set_up_backups(Client(blog.world), blog.swarm.first))
    blog.run(f"{UPDATE} --sticky --label-add {SAVE_BEFORE_RELEASE}=yes blog_web")
    blog.user.wait(20)
    monkeypatch.setattr("swarmd.volumes.steps.Step._back_up", fail)
    blog.run(f"{UPDATE} --sticky --image mariadb:2 {GIVE_UP} blog_db")
    blog.user.wait(120)
    assert find_data(blog.view, "blog").pending.problem
    assert read_spec(blog, "db").image == "mariadb:latest"
    for container in list(host.engine.containers.values()):
        blog.swarm.loop.call_soon(host.engine.exited, container.id, 1)
    blog.user.wait(30)
    assert blog.find_host("db") is host
