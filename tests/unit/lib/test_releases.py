"""Versions of engines, as distributions and Docker write them."""

import pytest

from swarmd.lib.releases import is_older


@pytest.mark.parametrize("version", ["29.9.1", "20.10.24+dfsg1", "17.09.0-ce", "29"])
def test_an_earlier_release_is_older(version):
    assert is_older(version, (29, 10))


@pytest.mark.parametrize("version", ["29.10.0-rc.1", "29.10", "30.0.0", "dev", "", "9" * 5000])
def test_a_later_or_unknown_one_is_not(version):
    assert not is_older(version, (29, 10))
