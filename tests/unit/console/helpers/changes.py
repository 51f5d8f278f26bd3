"""The helpers of `test_changes` that other tests use too."""

import base64

WEB = "services:\n  web:\n    image: busybox\n"


def upload(text: str, others: dict[str, str] | None = None) -> dict[str, object]:
    files = {"app/compose.yml": text, **(others or {})}
    encoded = {name: base64.b64encode(data.encode()).decode() for name, data in files.items()}
    return {"stack": "shop", "main": "app/compose.yml", "files": encoded}
