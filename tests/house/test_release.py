"""The version, the feature level and the pages about releases agree (docs/design/releasing.md)."""

import re
from itertools import pairwise

from swarmd import __version__
from swarmd.model.features import RELEASES
from swarmd.store.entry import FEATURE_LEVEL
from tests.house.tree import ROOT

#: Up to this level, several levels shared a version.
LAST_SHARED_LEVEL = 7


def test_each_new_feature_level_raises_the_version() -> None:
    assert max(RELEASES) == FEATURE_LEVEL, "add the level to RELEASES, with a new version"
    levels = range(LAST_SHARED_LEVEL, FEATURE_LEVEL + 1)
    numbers = [tuple(map(int, RELEASES[level].split("."))) for level in levels]
    assert all(earlier < later for earlier, later in pairwise(numbers))
    assert __version__.rpartition(".")[0] == RELEASES[FEATURE_LEVEL]


def test_the_changelog_begins_with_this_version() -> None:
    assert re.findall(r"(?m)^## (\S+)", (ROOT / "CHANGELOG.md").read_text())[0] == __version__


def test_the_upgrade_notes_give_each_level_its_version() -> None:
    rows = re.findall(
        r"(?m)^\| (\d+) \| (\d+\.\d+)", (ROOT / "docs/reference/upgrading.md").read_text()
    )
    assert {int(level): version for level, version in rows} == RELEASES


def test_the_pages_install_this_version() -> None:
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    named = {
        (page.name, version)
        for page in pages
        for version in re.findall(r"swarmd[_-](\d+\.\d+\.\d+)[_-]", page.read_text())
    }
    assert {one for one in named if one[1] != __version__} == set()
