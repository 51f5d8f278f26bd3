"""The manager with a slot's data dies, and its user goes on without demoting or removing it."""

import pytest

from swarmd.model.settings import STICKY
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.sim.commands import docker
from tests.unit.protection.conftest import DB, Blog

pytestmark = pytest.mark.slow

START_EMPTY = "swarmd volume accept-loss blog_db.1"
RESTORE = "swarmd volume restore --lost"
RETURN = "swarmd volume return blog_db.1 h3"
UNBIND = f"swarmd service update --detach --label-add {STICKY}=no blog_db"


def deploy(blog: Blog, labels: dict[str, str], constraints: tuple[str, ...] = ()) -> None:
    placement = {"constraints": list(constraints)}
    blog.write_file(db=DB | {"deploy": {"labels": labels, "placement": placement}})
    blog.run("swarmd node update --label-add swarmd.home.blog_db.1=yes --label-add db=true h3")
    assert docker.deploy("blog", sorted).code == 0
    blog.write("db", "data", "a row")


@pytest.fixture
def hosts(one_host: Blog) -> Blog:
    one_host.grow()
    return one_host


@pytest.fixture
def sticky(hosts: Blog) -> Blog:
    deploy(hosts, {STICKY: "yes"})
    return hosts


def lose_home(blog: Blog) -> Machine:
    home = blog.world.machines[2]
    blog.lose(home)
    blog.user.wait(2)
    return home


def read_status(blog: Blog) -> str:
    said = blog.user.run(blog.swarm.first, "swarmd status").out
    return said.partition("Last changes")[0].replace("more: swarmd doctor", "")


def list_steps(blog: Blog) -> list[str]:
    return [command for command in find_commands(read_status(blog)) if "protect" not in command]


def test_it_starts_empty_in_one_step_and_returns_to_the_data_of_its_host(sticky: Blog) -> None:
    blog = sticky
    home = lose_home(blog)
    assert "h3 is down" in read_status(blog)
    assert "blog_db waits for it" in read_status(blog)
    assert list_steps(blog) == [START_EMPTY]
    assert START_EMPTY in find_commands(blog.run("swarmd service explain blog_db", 0))
    assert "Its data stays on h3" in blog.run(START_EMPTY)
    assert "a row" not in blog.read("db", "data")
    assert "blog_db" not in read_status(blog).partition("The data of")[0]
    assert "nothing was changed" in blog.run(START_EMPTY)

    blog.write("db", "data", "a later row")
    blog.start(home)
    blog.user.wait(30)
    assert "a later row" in blog.read("db", "data")
    assert "h3 is back with the data that blog_db.1 had" in read_status(blog)
    blog.run("swarmd volume rm --node h3 blog_data", 1)
    assert list_steps(blog)[0] == RETURN
    blog.run(RETURN)
    blog.user.wait(30)
    assert "a row" in blog.read("db", "data")
    assert "Nothing is wrong" in read_status(blog)


def test_the_report_of_the_returned_data_ends_without_touching_the_slot(sticky: Blog) -> None:
    blog = sticky
    home = lose_home(blog)
    blog.run(START_EMPTY)
    blog.write("db", "data", "a later row")
    blog.start(home)
    blog.user.wait(30)
    assert START_EMPTY in list_steps(blog)
    blog.run(START_EMPTY)
    assert "Nothing is wrong" in read_status(blog)
    assert "a later row" in blog.read("db", "data")
    assert "a row" in home.engine.directories[home.engine.locate("blog_data")]


def test_it_starts_empty_although_all_other_hosts_have_old_copies(sticky: Blog) -> None:
    blog = sticky
    for name in ("h1", "h2", "h3"):
        blog.run(f"swarmd volume move blog_db.1 {name}")
    lose_home(blog)
    assert "-before-" in blog.run(START_EMPTY)
    assert "a row" not in blog.read("db", "data")


def test_receivers_get_both_steps_within_seconds(sticky: Blog) -> None:
    blog = sticky
    blog.run("swarmd notify add --stack blog ops json://127.0.0.1:1/ops")
    blog.run("swarmd protect --yes --pool-size 0 --backup-to s3:https://127.0.0.1:1/bucket blog")
    lose_home(blog)
    blog.user.wait(10)
    (((_, message),),) = blog.world.notifier.received.values()
    assert "blog_db.1 waits for h3" in message.body
    assert find_commands(message.body) == [RESTORE, "swarmd doctor", START_EMPTY]
    assert list_steps(blog) == [RESTORE, START_EMPTY]
    blog.run(RESTORE)
    assert "a row" in blog.read("db", "data")


def test_a_pinned_slot_is_told_how_to_get_another_host(hosts: Blog) -> None:
    blog = hosts
    deploy(blog, {STICKY: "yes"}, ("node.labels.db == true",))
    lose_home(blog)
    label = "swarmd node update --label-add db=true h1"
    assert find_commands(blog.run(START_EMPTY, 1)) == [label]
    assert list_steps(blog) == [label, START_EMPTY]
    blog.run(label)
    blog.run(START_EMPTY)
    assert "a row" not in blog.read("db", "data")


def test_a_host_that_is_only_cut_off_has_stopped_its_leased_task_first(hosts: Blog) -> None:
    blog = hosts
    deploy(blog, {STICKY: "yes", "swarmd.move-after": "50s"})
    home = blog.world.machines[2]
    blog.swarm.cut_off(home)
    blog.wait_until_down(blog.swarm.first, home.node_id)
    blog.user.wait(10)
    assert any(container.status == "running" for container in home.engine.containers.values())
    assert "may still run blog_db.1 until its lease ends" in blog.run(START_EMPTY)
    assert all(container.status != "running" for container in home.engine.containers.values())


def test_a_task_that_still_serves_is_not_replaced(sticky: Blog) -> None:
    blog = sticky
    home = blog.world.machines[2]
    node_id = home.node_id
    blog.stop(home)
    blog.wait_until_down(blog.swarm.first, node_id)
    assert START_EMPTY not in list_steps(blog)
    assert "still gets its traffic there" in blog.run(START_EMPTY, 1)


@pytest.mark.parametrize("choice", [START_EMPTY, UNBIND], ids=["once", "as a cache"])
def test_a_service_without_a_label_waits_and_has_two_ways_to_start_empty(
    hosts: Blog, choice: str
) -> None:
    blog = hosts
    for name in ("h1", "h2"):
        blog.run(f"swarmd node update --availability pause {name}")
    blog.write_file(db=DB)
    assert docker.deploy("blog", sorted).code == 0
    blog.write("db", "data", "a row")
    for name in ("h1", "h2"):
        blog.run(f"swarmd node update --availability active {name}")
    blog.user.wait(30)
    lose_home(blog)
    assert list_steps(blog) == [START_EMPTY, UNBIND]
    blog.user.wait(60)
    assert blog.find_host("db") is None
    blog.run(choice)
    assert "a row" not in blog.read("db", "data")


def test_a_shared_home_starts_empty_although_its_task_is_in_another_slot(hosts: Blog) -> None:
    blog = hosts
    deploy(blog, {STICKY: "yes", SHARED_HOME: "blog_db"})
    blog.write_file(db={"volumes": ["data:/data"], "deploy": {"labels": blog.labels("db")}})
    assert docker.deploy("blog", sorted).code == 0
    blog.user.wait(20)
    blog.run("swarmd service scale -d blog_db=2")
    blog.user.wait(20)
    lose_home(blog)
    assert list_steps(blog) == [START_EMPTY]
    assert "blog_db.1 starts empty" in blog.run("swarmd volume accept-loss blog_db.2")
    blog.user.wait(20)
    tasks = blog.view.tasks_of(blog.view.service_named("blog_db").id).values()
    assert sorted(task.slot for task in tasks if task.is_wanted and task.is_running) == [1, 2]
    assert "a row" not in blog.read("db", "data")
