"""The helpers of `test_node_logs` that other tests use too."""

from typing import Any


def entry(number: int, event: str = "", **more: object) -> dict[str, Any]:
    found = {"Number": number, "TimeNano": 1_500_000_000, "Level": "info", "IsFixed": True}
    return {**found, "Event": event or f"e{number}", "Fields": {}, "Traceback": "", **more}
