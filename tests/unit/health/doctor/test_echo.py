"""The search for the largest packet that a path carries."""

from collections.abc import Collection

import pytest

from swarmd.health.doctor import echo


@pytest.mark.parametrize(
    ("path", "card"), [(1230, 1450), (1449, 1450), (100, 1450), (1450, 8951), (8950, 8951)]
)
async def test_the_largest_size_is_found_exactly(
    path: int, card: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answered(_host: str, sizes: Collection[int]) -> set[int]:
        return {size for size in sizes if size <= path}

    monkeypatch.setattr(echo, "_list_answered_sizes", answered)
    assert await echo.largest_size("192.0.2.1", 100, card) == path
