"""Revisions of stacks: which changes make one, what it keeps, and rollback."""

import pytest

from swarmd.api.writes.cleanup import REMOVED_FOR, cleanup, find_next_expiry
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.sim.fakes.engine_state import BROKEN
from swarmd.stacks.content import forked
from swarmd.stacks.recording import KEPT
from swarmd.store.apply import restore, snapshot
from tests.unit.api.fake_cluster import Api, FakeCluster, service
from tests.unit.stacks.simulated import Shop

WITH_CONFIG = {"web": {"configs": ["page"]}}


def test_each_deployment_that_changes_something_is_a_revision(shop: Shop) -> None:
    shop.deploy({"web": {}, "db": {}})
    shop.wait(5)
    shop.deploy({"web": {}, "db": {}})
    shop.deploy({"web": {"deploy": {"replicas": 2}}})
    assert shop.history("Action") == ["deploy", "deploy"]
    assert shop.history("Principals") == [["ada@unix"]] * 2
    assert shop.history("Outcome") == ["converged", "shop_web: 1/2 running"]
    assert shop.ok("stack diff shop") == (
        "- service shop_db\n~ service shop_web\n  ~ deploy.replicas: 1 → 2\n"
    )
    assert "+ service shop_db" in shop.ok("stack diff shop 2 1")


def test_changes_of_other_clients_are_grouped_by_time(shop: Shop) -> None:
    shop.is_docker = True
    shop.deploy({"web": {}, "db": {}})
    for replicas, (pause, numbers) in enumerate([(8, [1]), (8, [1]), (11, [1, 2])], 2):
        shop.wait(pause)
        shop.ok(f"service scale -d shop_web={replicas}")
        assert shop.history("Number") == numbers
    assert "has no files" in shop("stack history shop 1").err


def test_files_are_kept_as_written_and_without_files_of_variables(shop: Shop) -> None:
    web = {
        "environment": {"A": "${A}"},
        "env_file": "vars",
        "extends": {"file": "./base.yml", "service": "b"},
    }
    files = {".env": "A=sesame", "vars": "B=sesame", "base.yml": "services: {b: {user: x}} # base"}
    shop.deploy({"web": web}, **files)
    kept = shop.ok("stack history shop 1")
    assert ("${A}" in kept, "# base" in kept, "sesame" in kept) == (True, True, False)


def test_a_port_of_another_service_stops_a_deployment_before_its_first_write(shop: Shop) -> None:
    shop.ok("service create -d --no-resolve-image --name other -p 80:80 busybox")
    before = shop.state()
    ran = shop(f"stack deploy -d {shop.write({'a': {}, 'b': {'ports': ['80:80']}})}")
    assert (ran.code, ran.out, shop.state()) == (1, "", before)
    assert "failed to create service shop_b" in ran.err


def test_a_deployment_that_is_refused_halfway_has_failed(shop: Shop) -> None:
    shop.sends_parts = True
    port = {"ports": ["80:80"]}
    assert shop(f"stack deploy -d {shop.write({'a': port, 'b': port})}").code == 1
    (outcome,) = shop.history("Outcome")
    assert outcome.startswith("failed: ")


def test_an_automatic_rollback_is_a_revision(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmd.deploy.steps.tagged", lambda spec: spec)  # BROKEN has no tag
    shop.deploy({"web": {}})
    shop.wait(5)
    good = shop.state()
    policy = {"update_config": {"failure_action": "rollback"}}
    shop.deploy({"web": {"image": BROKEN, "deploy": policy}, "db": {}})
    shop.wait(20)
    assert shop.history("Outcome")[1] == "shop_web: rolled back"
    shop.ok("stack rollback -d shop")
    assert shop.history("Action")[2:] == ["automatic rollback", "rollback to 1"]
    assert shop.state() == good


def test_new_data_and_the_update_that_follows_are_one_revision(shop: Shop) -> None:
    shop.deploy(WITH_CONFIG, page="1")
    (shop.folder / "page").write_text("2")
    shop.ok(f"config update shop_page {shop.folder}/page")
    shop.wait(12)
    renewed = shop.state()
    shop.deploy(WITH_CONFIG, page="3")
    shop.ok("stack rollback -d shop 2")
    assert shop.state() == renewed


@pytest.mark.slow
def test_revisions_are_bounded_and_keep_their_configs(shop: Shop) -> None:
    for number in range(1, KEPT + 6):
        shop.deploy({**WITH_CONFIG, "db": {}}, page=str(number))
    assert shop.history("Number") == list(range(6, KEPT + 6))
    assert len(shop.view.stack_objects("shop")) <= 2 * KEPT + 3
    restored = restore(snapshot(shop.view))
    assert restored.stacks() == shop.view.stacks()
    assert restored.stack_objects("shop") == shop.view.stack_objects("shop")
    shop.ok("stack rollback -d shop 6")
    assert shop.state()["shop_page"] == b"6"
    assert shop.specs().keys() == {"shop_web", "shop_db"}


@pytest.mark.slow
def test_a_config_of_the_largest_size_is_updated_and_restored(shop: Shop) -> None:
    for letter in "ab":
        shop.deploy(WITH_CONFIG, page=letter * 1_023_000)
    shop.ok("stack rollback -d shop")
    assert shop.state()["shop_page"] == b"a" * 1_023_000


def test_a_removed_stack_comes_back_once_its_secret_is_there(shop: Shop) -> None:
    shop.deploy({"web": {"secrets": ["pw"], "configs": ["page"]}}, pw="x", page="1")
    shop.ok("stack rm shop")
    assert (shop.history("Action")[1], shop.history("Outcome")[1]) == ("remove", "removed")
    secrets = [one.secret for one in shop.view.stack_objects("shop").values() if one.secret]
    assert [(one.sealed, one.key) for one in secrets] == [(b"", b"")]
    refusal = shop("stack rollback -d shop").err
    assert "data of secret shop_pw was destroyed" in refusal
    assert shop.state().keys() == {"ingress"}
    shop.ok(refusal.split("`")[1].removeprefix("swarmd").replace("FILE", f"{shop.folder}/pw"))
    shop.ok(refusal.split("`")[3].removeprefix("swarmd") + " -d")
    shop.wait(8)
    assert shop.history("Outcome")[-1] == "converged"
    assert shop.state()["shop_page"] == b"1"


def test_a_missing_image_stops_a_rollback_before_any_change(shop: Shop) -> None:
    shop.deploy({"web": {"image": "old"}})
    shop.deploy({"web": {}})
    shop.missing.add("old")
    assert "image old:latest is not available" in shop("stack rollback -d shop").err
    assert shop("stack rollback --dry-run --no-resolve-image shop").code == 2
    assert shop.history("Number") == [1, 2]


def test_a_rollback_exchanges_ports(shop: Shop) -> None:
    shop.deploy({"a": {"ports": ["81:80"]}, "b": {"ports": ["82:80"]}})
    shop.deploy({"a": {}, "b": {}})
    shop.deploy({"a": {"ports": ["82:80"]}, "b": {"ports": ["81:80"]}})
    shop.ok("stack rollback -d shop 1")
    shop.wait(1)
    assert [p.published_port for s in shop.view.services().values() for p in s.ports] == [81, 82]


def test_the_revisions_of_a_removed_stack_expire_or_are_purged(shop: Shop) -> None:
    shop.deploy({"web": {}})
    assert not cleanup(shop.view, shop.view.time + REMOVED_FOR)
    assert find_next_expiry(shop.view) is None
    shop.ok("stack rm shop")
    view = shop.view
    expiry = find_next_expiry(view)
    assert view.time < expiry <= view.time + REMOVED_FOR
    assert not cleanup(view, expiry - 1)
    later = forked(view, cleanup(view, expiry), view.time)
    assert (later.stacks(), later.stack_objects("shop")) == ({}, {})
    shop.ok("stack rm --purge shop")
    assert not shop.view.stacks()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("history other", "stack other not found"),
        ("rollback shop", "has no earlier revision"),
        ("rollback shop 7", "has revisions 1 to 1"),
        ("diff shop one", 'invalid revision "one"'),
        ("deploy --plan x --prune shop", "--prune conflicts with --plan"),
    ],
)
def test_bad_arguments(shop: Shop, line: str, error: str) -> None:
    shop.deploy({"web": {}})
    ran = shop(f"stack {line}")
    assert ran.code == 1
    assert error in ran.err


async def test_a_stack_from_before_revisions_gets_its_first_with_the_next_write() -> None:
    cluster = FakeCluster()
    await cluster.found()
    api = Api(cluster)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.stacks.recording.touched_stacks", lambda *_: [])
        await api.create(service("old", Labels={NAMESPACE_LABEL: "shop"}))
    assert not cluster.tables.stacks()
    await api.create(service("new", Labels={NAMESPACE_LABEL: "shop"}))
    await api.get("stack_rollback", "shop")
    assert [one.name for one in cluster.tables.services().values()] == ["old"]
