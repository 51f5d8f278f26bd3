"""The helpers of `test_same_specs` that other tests use too."""

from collections.abc import Mapping
from typing import Any

from tests.compat.twins import Twin


def _stored(twin: Twin, body: Mapping[str, object]) -> tuple[int, Any]:
    """(status, the spec as stored and with defaults, or the refusal)."""
    whole = {"Name": "raw", "Mode": {"Replicated": {"Replicas": 0}}, **body}
    status, answer = twin.ask("POST", "/services/create", whole)
    if status != 201:
        return status, answer
    path = f"/services/{answer['ID']}"
    shown = [twin.ask("GET", path + query)[1]["Spec"] for query in ("", "?insertDefaults=true")]
    assert twin.ask("DELETE", path)[0] == 200
    return status, shown
