"""The helpers of `test_projects` that other tests use too."""

import json
from pathlib import Path

UP = "swarmd up --pull never"


def write_project(**services: dict[str, object]) -> None:
    project = {
        "name": "blog",
        "services": {name: {"image": "busybox", **keys} for name, keys in services.items()},
        "volumes": {name: {"name": name} for name in ("data", "files")},
    }
    Path("compose.yaml").write_text(json.dumps(project))
