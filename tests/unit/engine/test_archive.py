"""An archive from another node is loadable only if it matches the digest."""

import json

import pytest

from swarmd.engine.archive import ArchiveVerifier, digest_of
from swarmd.errors import WireError
from tests.unit.engine.helpers.archive import (
    ARM,
    CONFIG,
    INDEX,
    LAYER,
    MANIFEST,
    OTHER,
    PACKED,
    archive_of,
    config_of,
    loaded,
    manifest_of,
    rewritten,
)

GOOD = {
    "image id": (CONFIG, [], [CONFIG, LAYER]),
    "manifest": (MANIFEST, [MANIFEST], [CONFIG, LAYER]),
    "index": (INDEX, [INDEX, manifest_of(ARM), MANIFEST], [CONFIG, LAYER, ARM]),
    "containerd store": (INDEX, [], [CONFIG, PACKED, INDEX, MANIFEST]),
    "a second image": (CONFIG, [], [CONFIG, LAYER, OTHER, b"other"]),
}
BAD = {
    "another layer": ([INDEX, MANIFEST], archive_of(CONFIG, b"other"), "not match"),
    "another config": ([INDEX, MANIFEST], archive_of(OTHER, b"other", LAYER), "not match"),
    "another manifest": ([INDEX, manifest_of(OTHER)], archive_of(OTHER, b"other"), "not match"),
    "another platform": ([INDEX, manifest_of(ARM)], archive_of(ARM, LAYER), "linux/amd64"),
    "no index": ([MANIFEST], archive_of(CONFIG, LAYER), "not match"),
    "truncated": ([INDEX, MANIFEST], archive_of(CONFIG, LAYER)[:7000], "truncated"),
    "no tar": ([], b"x" * 600, "damaged"),
    "too large": ([], archive_of(bytes(60_000)), "too large"),
}


@pytest.mark.parametrize("step", [1, 512, 100_000])
@pytest.mark.parametrize("case", GOOD)
def test_only_the_pinned_image_is_loaded(case: str, step: int) -> None:
    pinned, manifests, contents = GOOD[case]
    assert loaded(rewritten(pinned, manifests, archive_of(*contents), step)) == contents[:2]


@pytest.mark.parametrize("case", BAD)
def test_a_wrong_archive_is_refused(case: str) -> None:
    manifests, archive, message = BAD[case]
    with pytest.raises(WireError, match=message):
        rewritten(INDEX, manifests, archive)


@pytest.mark.parametrize("is_in_index", [True, False])
@pytest.mark.parametrize(
    ("machine", "sent", "chosen"),
    [
        ("armv7l", "arm/v5 arm/v7 arm/v6", "arm/v7"),
        ("armv7l", "arm/v6", "arm/v6"),
        ("armv7l", "arm/v8", None),
        ("armv6l", "arm/v7 arm/v6", "arm/v6"),
        ("armv6l", "arm/v7 arm", None),
        ("aarch64", "arm64/v9 arm64/v8", "arm64/v8"),
        ("x86_64", "amd64/v3", None),
    ],
)
def test_the_best_variant_that_runs_is_loaded(
    machine: str, sent: str, chosen: str | None, is_in_index: bool
) -> None:
    configs = {}
    entries = []
    for platform in sent.split():
        architecture, _, variant = platform.partition("/")
        fields = json.loads(config_of(LAYER, architecture))
        fields["comment" if is_in_index else "variant"] = variant
        configs[platform] = json.dumps(fields).encode()
        listed = {"variant": variant} if is_in_index else None
        entries.append({"digest": digest_of(manifest_of(configs[platform])), "platform": listed})
    index = json.dumps({"manifests": entries}).encode()
    manifests = [index, *map(manifest_of, configs.values())]
    verifier = ArchiveVerifier(digest_of(index), manifests, machine, 50_000)
    start = verifier.feed(archive_of(*configs.values(), LAYER))
    if chosen:
        assert loaded(start + verifier.finish()) == [configs[chosen], LAYER]
    else:
        with pytest.raises(WireError, match="does not match"):
            verifier.finish()
