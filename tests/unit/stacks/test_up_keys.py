"""Keys that mean under `swarmd up` what they mean to Compose, on simulated daemons."""

import pytest

from swarmd.model.deployment.project import DOMAIN_NAME
from tests.unit.stacks.helpers.bad_up import list_running
from tests.unit.stacks.helpers.up_tasks import up
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def test_a_service_whose_profile_is_off_is_in_nobodys_way(shop: Shop) -> None:
    extra = {"profiles": ["extra"], "use_api_socket": True, "env_file": "absent.env"}
    ran = up(shop, "--detach", web={}, extra=extra)
    assert (ran.code, ran.err) == (0, "")
    shop.ok(f"down --volumes -p shop -f {shop.folder}/compose.yaml")
    assert shop.specs() == {}


def test_a_plan_refuses_a_spec_that_cannot_be_stored(shop: Shop) -> None:
    def write_variables(count: int) -> dict[str, object]:
        (shop.folder / "app.env").write_text(
            "".join(f"V{n}={'0' * 50_000}\n" for n in range(count))
        )
        return {"env_file": "app.env"}

    stack = shop.write({"web": write_variables(32)})
    for ran in (
        up(shop, "--dry-run", web=write_variables(32)),
        up(shop, web=write_variables(32)),
        shop(f"stack plan {stack}"),
        shop(f"stack check {shop.folder}/shop.yml"),
    ):
        assert ran.code == 1
        assert "the limit is 1572864. Move a service's long variables" in ran.err
    assert shop.state().keys() == {"ingress"}
    assert up(shop, "--dry-run", web=write_variables(31)).code == 2


def test_each_warning_is_given_once(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(shop.folder)
    (shop.folder / "app.env").write_text('KEY="${UNSET_KEY}"')
    (shop.folder / ".env").write_text('OTHER="${UNSET_OTHER}"')
    service = {
        "env_file": ["app.env", "./.env"],
        "environment": {"URL": "https://${UNSET_HOST}", "HOST": "${UNSET_HOST}"},
        "volumes": ["/var/run/docker.sock:/var/run/docker.sock"],
    }
    services = dict.fromkeys("abc", service)
    stack = shop.write(services)
    for flags in ("--dry-run --node h1", "--detach --node h1"):
        other, key, host, socket = up(shop, flags, **services).err.splitlines()
        assert other.startswith(".env:1: OTHER names a variable")
        assert "services a, b, c: environment.HOST, environment.URL: variable UNSET_HOST" in host
        assert "services a, b, c: volumes: /var/run/docker.sock makes the task root" in socket
        assert "services a, b, c: env_file: app.env:1: KEY names a variable" in key
    assert len(shop("config").err.splitlines()) == 4
    for command in ("plan", "deploy -d"):
        said = shop(f"stack {command} {stack}2").err
        assert (said.count("makes the task root"), said.count("UNSET_HOST is not")) == (1, 1)


def test_the_images_of_a_registry_that_does_not_answer_share_two_warnings(shop: Shop) -> None:
    shop.missing = {"absent"}
    services = {name: {"image": f"absent:{name}"} for name in "abcd"}
    said = up(shop, "--dry-run --pull always", **services).err
    assert said.count("WARNING") == 2
    assert "images absent:b, absent:c, absent:d could not be accessed either" in said


def depend(**conditions: str) -> dict[str, object]:
    entries = {name: {"condition": text, "required": False} for name, text in conditions.items()}
    return {"depends_on": entries}


def test_a_task_starts_after_its_optional_dependency(shop: Shop) -> None:
    data = {"volumes": ["rows:/rows"]}
    for release in ("1", "2"):
        keys = data | {"environment": {"RELEASE": release}}
        ran = up(shop, app=keys | depend(db="service_healthy"), db=keys)
        assert (ran.code, ran.err) == (0, "")
        tasks = (shop.view.task(task_id) for task_id in list_running(shop))
        started = {shop.view.spec_of(task).name: task.running_at for task in tasks}
        assert started["shop_db"] < started["shop_app"]


@pytest.mark.parametrize("restart", [{}, {"restart": "no"}])
def test_a_project_that_ran_without_optional_waits_keeps_its_tasks(
    shop: Shop, restart: dict[str, object]
) -> None:
    data = {"volumes": ["rows:/rows"]}
    assert up(shop, app=data, db=data, seed=restart).code == 0
    [seed] = shop.view.tasks_of(shop.view.service_named("shop_seed").id).values()
    [host] = (host for host in shop.swarm.world.machines if host.node_id == seed.node_id)
    shop.swarm.loop.call_soon(host.engine.exited, seed.status.container.container_id, 0)
    shop.wait(10)
    before = {task.id: task.state for task in shop.view.tasks()}
    waits = depend(db="service_healthy", seed="service_completed_successfully")
    assert up(shop, app=data | waits, db=data, seed=restart).code == 0
    assert {task.id: task.state for task in shop.view.tasks()} == before


def reserve(**amounts: str) -> dict[str, object]:
    return {"deploy": {"resources": {"reservations": amounts}}}


def test_a_service_runs_although_it_reserves_more_than_a_node_has(shop: Shop) -> None:
    ran = up(shop, "--timeout 60s", large=reserve(cpus="512"), small=reserve(memory="64M"))
    assert (ran.code, ran.err.count("runs without this reservation")) == (0, 1)
    assert shop.specs()["shop_small"].task_template.resources.reservations.memory_bytes == 64 << 20
    running = list_running(shop)
    assert up(shop, large={}, small=reserve(memory="64M")).code == 0
    assert (list_running(shop), len(running)) == (running, 2)


def test_a_plan_says_what_to_do_if_reservations_fit_only_one_by_one(shop: Shop) -> None:
    memory = max(node.description.resources.memory_bytes for node in shop.view.nodes().values())
    large = reserve(memory=str(memory))
    out = up(shop, "--dry-run --node h1", a=large, b=large).out
    assert "No node for 1 task" in out
    assert "Try: lower `deploy.resources.reservations`" in out


def test_only_a_changed_domain_name_replaces_tasks(shop: Shop) -> None:
    def replaces_tasks(**keys: str) -> bool:
        running = list_running(shop)
        ran = up(shop, mail={"hostname": "mail", **keys})
        assert (ran.code, ran.err) == (0, "")
        assert shop.specs()["shop_mail"].labels.get(DOMAIN_NAME) == keys.get("domainname")
        return list_running(shop) != running

    assert replaces_tasks()  # as an earlier version has deployed the next file
    assert not replaces_tasks(domainname="example.com")
    assert replaces_tasks(domainname="example.org")
    assert not replaces_tasks(domainname="example.org")
    assert replaces_tasks()
