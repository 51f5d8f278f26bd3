"""Selects tests by `--tier`, `--shard` and `--area` (`tools/tiers.py`).

A plain `pytest` runs the quick tier.  With a path, `-m` or one of these options, all tiers count.
"""

from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from tools import tiers
from tools.tiers import ROOT, SHARDS, STRIPED, Tier


def pytest_addoption(parser: pytest.Parser) -> None:
    names = [tier.value for tier in Tier]
    parser.addoption("--tier", action="append", choices=names, help="run this tier; repeatable")
    parser.addoption("--shard", type=int, choices=SHARDS, help="of the slow tier, run this shard")
    parser.addoption("--area", default="", help="run the files whose path contains this text")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save the import of files that can have no selected test."""
    if not (collection_path.is_relative_to(ROOT) and collection_path.match("test_*.py")):
        return None
    file = str(collection_path.relative_to(ROOT))
    selected = _get_selected_tiers(config)
    is_outside = selected == {Tier.QUICK} and tiers.get_tier(file) is not Tier.QUICK
    return is_outside or config.option.area not in file or None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = _get_selected_tiers(config)
    positions = Counter()
    deselected = set()
    for item in items:
        if not item.path.is_relative_to(ROOT):
            continue
        file = str(item.path.relative_to(ROOT))
        marks = {mark.name for mark in item.iter_markers()}
        tier = tiers.get_tier(file, marks)
        is_striped = tier is Tier.SLOW and STRIPED in marks
        item.user_properties.append(("tier", STRIPED if is_striped else tier))
        positions[file] += is_striped
        if selected and tier not in selected:
            deselected.add(item)
        elif tier is Tier.SLOW and config.option.shard:
            shard = (
                tiers.assign_stripe(file, positions[file]) if is_striped else _load_shards()[file]
            )
            if shard != config.option.shard:
                deselected.add(item)
    config.hook.pytest_deselected(items=list(deselected))
    items[:] = [item for item in items if item not in deselected]


def _get_selected_tiers(config: pytest.Config) -> set[Tier]:
    """An empty set selects all."""
    option = config.option
    if option.tier:
        return set(map(Tier, option.tier))
    has_paths = config.args_source is pytest.Config.ArgsSource.ARGS
    return set() if has_paths or option.markexpr or option.shard or option.area else {Tier.QUICK}


@cache
def _load_shards() -> dict[str, int]:
    return tiers.assign_shards(tiers.list_test_files(), tiers.load_durations())
