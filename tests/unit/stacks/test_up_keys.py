"""Keys that mean under `swarmd up` what they mean to Compose, on simulated daemons."""

import pytest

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
