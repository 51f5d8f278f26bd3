"""The helpers of `test_up_tasks` that other tests use too."""

import json

from tests.unit.cli.conftest import Ran
from tests.unit.stacks.simulated import Shop


def up(shop: Shop, flags: str = "", **services: dict[str, object]) -> Ran:
    file = shop.folder / "compose.yaml"
    written = {name: {"image": "busybox:1", **service} for name, service in services.items()}
    file.write_text(json.dumps({"services": written, "volumes": {"files": None, "rows": None}}))
    return shop(f"up -p shop --pull never -f {file} {flags}")
