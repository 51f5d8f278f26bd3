"""Selects tests by `--tier`, `--shard` and `--area` (`tests/tiers.py`).

A plain `pytest` runs the quick tier.  With a path, `-m` or one of these options, all tiers count.
"""

from pathlib import Path

import pytest

from tests import tiers
from tests.tiers import ROOT, SHARDS, Tier


def pytest_addoption(parser: pytest.Parser) -> None:
    names = [tier.value for tier in Tier]
    parser.addoption("--tier", action="append", choices=names, help="run this tier; repeatable")
    parser.addoption(
        "--shard",
        type=lambda text: tiers.choose_shard() if text == "auto" else int(text),
        choices=SHARDS,
        help="of the slow tier, run this shard; `auto` derives it from the source",
    )
    parser.addoption("--area", default="", help="run the files whose path contains this text")


def pytest_report_header(config: pytest.Config) -> list[str]:
    return [f"SHARD={config.option.shard}"] if config.option.shard else []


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
    item_tiers = {
        item: tiers.get_tier(item.nodeid, {mark.name for mark in item.iter_markers()})
        for item in items
    }
    deselected = set()
    if selected := _get_selected_tiers(config):
        deselected |= {item for item, tier in item_tiers.items() if tier and tier not in selected}
    if shard := config.option.shard:
        slow = [item for item, tier in item_tiers.items() if tier is Tier.SLOW]
        shards = tiers.assign_shards(item.nodeid for item in slow)
        deselected |= {item for item in slow if shards[tiers.get_unit(item.nodeid)] != shard}
    config.hook.pytest_deselected(items=list(deselected))
    items[:] = [item for item in items if item not in deselected]


def _get_selected_tiers(config: pytest.Config) -> set[Tier]:
    """An empty set selects all."""
    option = config.option
    if option.tier:
        return set(map(Tier, option.tier))
    has_paths = config.args_source is pytest.Config.ArgsSource.ARGS
    return set() if has_paths or option.markexpr or option.shard or option.area else {Tier.QUICK}
