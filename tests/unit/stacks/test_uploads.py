"""`swarmd up` removes the uploads that nothing needs, and rollbacks do not miss them."""

import shutil

import pytest

from tests.unit.stacks.helpers.bad_up import deploy, run
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

WEB = {"volumes": ["./dist:/www:ro"]}


def release(shop: Shop, *names: str) -> None:
    shutil.rmtree(shop.folder / "dist", ignore_errors=True)
    (shop.folder / "dist").mkdir()
    for name in names:
        (shop.folder / "dist" / name).write_text(name)
        (shop.folder / "dist" / name).chmod(0o600 if "key" in name else 0o644)


def list_uploads(shop: Shop) -> set[str]:
    return {name.split(".")[1] for name in shop.state() if name.startswith("shop_file.")}


def test_old_uploads_go_and_rollbacks_work(shop: Shop) -> None:
    shop.ok("swarm update --task-history-limit 1")
    for names in (["js1", "key1"], ["js2"], ["js3", "key3"], ["js4", "key4"], ["js5", "key5"]):
        release(shop, *names)
        deploy(shop, web=WEB)
    assert list_uploads(shop) - {"js3", "key3"} == {"js4", "key4", "js5", "key5"}
    assert len(shop.history("Number")) == 5
    shop.ok("service rollback shop_web")

    ran = run(shop, "up --remove-orphans", other={"image": "broken:1", "restart": "no"})
    assert "is back at revision" in ran.err, ran
    assert {"js4", "key4"} <= list_uploads(shop)
    shop.ok("stack rollback --detach=false shop 2")  # which still had key1
    assert list_uploads(shop) == {"js2"}
