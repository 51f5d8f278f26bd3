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
