"""Every route against every role, and what a caller that is limited to a stack sees."""

import msgspec
import pytest

from swarmd.api.access.roles import check_role
from swarmd.api.routes import BY_NAME, ROUTES, Kind, Scope
from swarmd.dispatcher.control.versions import canary_share
from swarmd.errors import NotPermittedError
from swarmd.model.user import UserRole
from swarmd.store.entry import PutSpec
from tests.unit.api.access.parts import Client, caller, spec
from tests.unit.api.fake_cluster import request

#: What each role adds to the one before it.  `*`: not for a caller that is limited to stacks.
OPEN = {
    "discover": """caller container_inspect container_list events info network_inspect network_list
        node_inspect node_list ping service_inspect service_list task_inspect task_list version""",
    "read": """any_logs problem_list route_logs search_logs
        container_logs container_stats history history_state* node_versions
        operation_list route_list service_explain service_logs service_usage service_versions
        service_runs service_timeline
        stack_history stack_list quota_list expiry_list stack_quota swarm_volumes task_explain task_logs usage*""",
    "operate": """node_update* plan rebalance* service_rollback service_run service_update
        service_abort service_pause service_promote service_resume branch_inspect
        service_progress service_restart service_start service_stop
        stack_progress state_index* whatif*""",
    "deploy": """backup_list config_create config_inspect config_list config_remove config_update
        distribution exec_create exec_inspect exec_resize exec_start network_create network_remove
        loss_accept loss_return archive_download archive_upload swarm_volume_files
        task_attach task_forward task_resize task_volume_name
        operation_cancel operation_create secret_create secret_inspect secret_list secret_remove
        secret_update service_create service_remove stack_apply stack_expiry_update stack_diff stack_plan stack_report
        stack_deploy stack_homes stack_project stack_revision stack_rollback stack_rollback_plan task_terminal
        stack_image stack_image_nodes stack_layers stack_pull stack_installations""",
}


@pytest.mark.parametrize("stacks", ["", "shop"])
@pytest.mark.parametrize("role", OPEN)
def test_a_role_may_use_these_routes_and_no_other(role: str, stacks: str) -> None:
    asked = msgspec.structs.replace(request(), caller=caller(role, stacks))
    allowed = set()
    for name in (*BY_NAME, ""):  # the last is any other call of the engine
        try:
            check_role(name, asked)
        except NotPermittedError:
            continue
        allowed.add(name)
    names = " ".join(text for one, text in OPEN.items() if UserRole(role).includes(UserRole(one)))
    assert allowed == {one.rstrip("*") for one in names.split() if not (stacks and "*" in one)}


def test_rows_with_one_name_agree_and_only_administer_has_no_scope_for_its_id() -> None:
    for route in ROUTES:
        assert (route.role, route.scope) == (BY_NAME[route.name].role, BY_NAME[route.name].scope)
        assert route.scope in (Scope.SWARM, Scope.OWN) or "{id}" in route.pattern


async def test_a_refusal_names_the_role_that_is_needed(root: Client) -> None:
    message = await root.of("deploy").refused("GET /swarm")
    assert message == "GET /swarm needs the role administer, and ci has the role deploy"
    message = await root.of("deploy").refused("GET /swarmd/history/state")
    assert message.endswith("concerns the whole swarm, and ci is limited to shop")


def _reads(root: Client, stack: str) -> list[tuple[str, dict[str, str]]]:
    """Each read of swarmd's own, with an object of the stack where it names one."""
    view = root.api.cluster.view()
    service = view.service_named(f"{stack}_db")
    ids = {
        Scope.STACK: stack,
        Scope.SERVICE: service.name,
        Scope.TASK: next(iter(view.tasks_of(service.id))),
        Scope.SECRET: f"{stack}_key",
        Scope.CONFIG: f"{stack}_conf",
    }
    needs_a_daemon = (
        "service_usage",
        "backup_list",
        "archive_download",
        "swarm_volumes",
        "stack_layers",
        "stack_image_nodes",
    )
    return [
        (f"GET {route.pattern}".format(id=ids.get(route.scope, "n2"), number=1), {})
        for route in ROUTES
        if (route.kind, route.method) == (Kind.OURS, "GET")
        and route.scope is not Scope.SWARM
        and route.name not in needs_a_daemon
        and "logs" not in route.name
        and (route.scope in ids or stack == "shop")
    ]


async def test_no_answer_to_a_limited_caller_has_a_word_of_another_stack(root: Client) -> None:
    told = ""
    for line, query in _reads(root, "shop"):
        answer = await root.of().ask(line, **query)
        assert answer.status == 200 or line.endswith(("/rollback", "/branch")), (line, answer.text)
        assert "bank" not in answer.text, line
        told += answer.text
    assert "shop-hidden" in told
    assert "swarmd.home.shop_db.1" in told


async def test_a_limited_caller_sees_only_the_routes_of_its_stacks(root: Client) -> None:
    for stack in ("shop", "bank"):
        labels = {"swarmd.route": f"{stack}.test:80"}
        await root.ok("POST /services/create", spec(f"{stack}_web", labels=labels))
    for client, hosts in ((root, ["bank.test", "shop.test"]), (root.of("read"), ["shop.test"])):
        assert [one["Host"] for one in (await client.ok("GET /swarmd/routes"))["Routes"]] == hosts
    assert (await root.of().ok("GET /swarmd/routes", service="bank_web"))["Routes"] == []
    for host, status in (("shop.test", 200), ("bank.test", 404)):
        assert (await root.of("read").ask("GET /swarmd/routes/logs", host=host)).status == status


async def test_the_objects_of_another_stack_do_not_exist(root: Client) -> None:
    queries = [
        *_reads(root, "bank"),
        ("GET /tasks", {"filters": {"service": ["bank_db"]}}),
        ("GET /services/bank_db/logs", {"stdout": "1"}),
        *(
            ("GET /swarmd/logs", {"stdout": "1", key: name})
            for key, name in {"service": "bank_db", "task": "bank_db.1", "stack": "bank"}.items()
        ),
        ("GET /swarmd/logs/search", {"stdout": "1", "stack": "bank"}),
        *(("GET /swarmd/backups", {"of": name}) for name in ("", "bank_db", "bank_data", "bank_x")),
        ("DELETE /services/bank_db", {}),
        ("DELETE /secrets/bank_key", {}),
        ("POST /swarmd/stacks/bank/rollback", {}),
    ]
    for line, query in queries:
        assert (await root.of().ask(line, **query)).status == 404, line
    planned = {"Requests": [{"Method": "GET", "Path": "/configs/bank_conf"}]}
    (answer,) = (await root.of().ok("POST /swarmd/plan", planned))["Answers"]
    assert answer["Status"] == 404


async def test_only_who_sees_specs_may_ask_for_values(root: Client) -> None:
    for line in ("GET /swarmd/history", "GET /swarmd/stacks/shop/diff"):
        assert "shop-hidden" not in (await root.of("operate").ask(line)).text
        assert (await root.of("read").ask(line, values="1")).status == 403
    history = await root.of("operate").ask("GET /swarmd/history", values="1")
    assert "shop-hidden" in history.text
    assert "bank" not in history.text


async def test_a_plan_needs_the_role_of_each_of_its_requests(root: Client) -> None:
    planned = {"Requests": [{"Method": "GET", "Path": "/configs/shop_conf"}]}
    (answer,) = (await root.of("operate").ok("POST /swarmd/plan", planned))["Answers"]
    assert answer["Status"] == 403


@pytest.mark.parametrize("role", ["discover", "read"])
async def test_a_role_below_operate_sees_no_variable_anywhere(root: Client, role: str) -> None:
    changed = spec("shop_db", container={"Env": ["PASSWORD=new-hidden"]})
    await root.ok("POST /services/shop_db/update", changed, version=root.version)
    for line, query in _reads(root, "shop"):
        assert "hidden" not in (await root.of(role, "").ask(line, **query)).text, line


async def test_a_grant_shows_a_shared_secret_and_lets_nobody_change_it(root: Client) -> None:
    ci = root.of(grants="secret=bank_key")
    names = [one["Spec"]["Name"] for one in await ci.ok("GET /secrets")]
    assert names == ["shop_key", "bank_key"]
    assert "secret bank_key is not in it" in await ci.refused("DELETE /secrets/bank_key")


@pytest.mark.parametrize("verb", ["promote", "abort"])
async def test_an_operator_of_the_stack_decides_on_its_canary(root: Client, verb: str) -> None:
    cluster = root.api.cluster
    labels = {"swarmd.canary": "10%"}
    await root.of().ok("POST /services/create", spec(labels=labels))
    good = cluster.view().current(cluster.view().service_named("shop_web"))
    await cluster.commit(PutSpec(record=msgspec.structs.replace(good, proven_at=1)))
    new = spec(container={"Image": "web:2"}, labels=labels)
    await root.of().ok("POST /services/shop_web/update", new, version=root.version)
    line = f"POST /swarmd/services/shop_web/{verb}"
    assert (await root.of("operate", "bank").ask(line)).status == 404
    await root.of("operate").ok(line)
    assert canary_share(cluster.view(), cluster.view().service_named("shop_web")) is None
