"""The doctor names each part of nftables that a kernel lacks."""

from types import SimpleNamespace

import pytest

from swarmd.health.doctor.collect import missing_features


@pytest.mark.parametrize(
    ("refused", "missing"),
    [
        ("nothing", ()),
        ("zone set", ("conntrack zones (NF_CONNTRACK_ZONES)",)),
        ("table bridge", ("nftables for bridges (NF_TABLES_BRIDGE)",)),
        ("nft", ("nftables",)),
        ("vxlan", ("VXLAN",)),
    ],
)
async def test_only_the_missing_feature_is_named(refused, missing):
    async def run(*argv):
        return int(refused in " ".join(argv))

    assert await missing_features(SimpleNamespace(run=run)) == missing
