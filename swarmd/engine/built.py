"""Pure code for the archives of built images, which omit the layers that their receiver has.

A built image is named by the digest of its config, and the config lists the digests of the layers,
so the name verifies the whole image.  An archive holds the layers uncompressed, because only then
do they have the same digests in both of Docker's image stores.  The archive as a whole may be
compressed.
"""

import itertools
import json
import sys
from collections.abc import Container, Mapping, Sequence

import msgspec

from swarmd.engine.archive import Rewriter, digest_of
from swarmd.errors import WireError
from swarmd.lib.decoding import UNREADABLE

#: The first bytes of compressed data.
GZIP_MAGIC = b"\x1f\x8b"
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
_OCI = "application/vnd.oci.image"


class _RootFS(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    diff_ids: tuple[str, ...]
    type: str = ""


class _Config(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An image's config, as `deploy.ship.archives.config_of` writes it."""

    rootfs: _RootFS
    architecture: str = ""
    variant: str = ""
    os: str = ""
    created: str = ""
    config: dict[str, object] = {}


def _layers_for_engine(config: bytes) -> tuple[str, ...]:
    """Return a config's layers, checking that an engine would read the same ones.  Raises WireError.

    An engine ignores the case of JSON keys, and merges repeated ones.  With such keys, a config could
    show the engine other layers than the ones verified here, and the engine would accept any layer
    that it already has.  So unknown and repeated keys are refused.
    """
    try:
        json.loads(config, object_pairs_hook=_check_unique)
        return msgspec.json.decode(config, type=_Config).rootfs.diff_ids
    except (*UNREADABLE, ValueError) as error:
        raise WireError(f"the image's config is not as swarmd writes it: {error!s:.200}") from error


def _check_unique(pairs: Sequence[tuple[str, object]]) -> None:
    if len(dict(pairs)) < len(pairs):
        raise ValueError("a key is repeated")


def chains(layers: Sequence[str]) -> list[str]:
    """Return each layer's chain id: the digest of that layer and all below it.

    An engine reuses a layer only by its chain id.
    """
    return list(
        itertools.accumulate(layers, lambda below, layer: digest_of(f"{below} {layer}".encode()))
    )


def count_known(layers: Sequence[str], known: Container[str]) -> int:
    """Return how many of the lowest layers a receiver has, given its `known` chain ids."""
    known_chains = itertools.takewhile(lambda chain_id: chain_id in known, chains(layers))
    return len(list(known_chains))


def without_known(layers: Sequence[str], known: Container[str]) -> Rewriter:
    """Return a rewriter that drops the receiver's known layers from a `docker save` archive.

    Before Engine 25 the files are not named by their digests, so all of them stay.
    """
    count = count_known(layers, known)
    needed = layers[count:]
    # A file is named by its digest without the algorithm.  A known layer may occur again higher up,
    # and its file is then needed.
    skipped = {layer.partition(":")[2] for layer in layers[:count] if layer not in needed}
    return Rewriter(sys.maxsize, skipped)


class BuiltVerifier(Rewriter):
    """Makes an untrusted archive load as the image `name`, if it matches `digest`.

    `known` maps the chain ids in the engine to their layers' sizes.  The size is 0 in the classic
    image store, which does not need it.
    """

    def __init__(self, name: str, digest: str, known: Mapping[str, int], most_bytes: int) -> None:
        # The prefix is needed because the containerd store takes two uploads with the same file
        # name for the same file.
        super().__init__(most_bytes, prefix=f"{digest[-16:]}-")
        self._name = name
        self._digest = digest
        self._known = known
        #: How many of the lowest layers the engine already had.  `finish` sets it.
        self.known_count = 0

    def _last_files(self) -> dict[str, bytes]:
        if self._digest not in self._documents:
            raise WireError("the archive does not match the image's name")
        layers = _layers_for_engine(self._documents[self._digest])
        count = count_known(layers, self._known)
        self.known_count = count
        if missing := [layer for layer in layers[count:] if layer not in self._names]:
            raise WireError(f"the archive lacks the layer {missing[0]:.19}")
        # The classic store opens only the files of layers that it lacks.
        files = [self._names.get(layer, "absent") for layer in layers]
        listed = {"Config": self._names[self._digest], "RepoTags": [self._name], "Layers": files}
        sizes = [self._known[chain_id] for chain_id in chains(layers[:count])]
        sizes += [self._sizes[layer] for layer in layers[count:]]
        layout = self._build_layout(layers, sizes) if all(sizes) else {}
        return layout | {"manifest.json": msgspec.json.encode([listed])}

    def _build_layout(self, layers: Sequence[str], sizes: Sequence[int]) -> dict[str, bytes]:
        """Return the OCI layout, which the containerd store reads.  It may name existing content."""
        manifest = msgspec.json.encode(
            {
                "schemaVersion": 2,
                "mediaType": f"{_OCI}.manifest.v1+json",
                "config": _build_descriptor(
                    "config.v1+json", self._digest, self._sizes[self._digest]
                ),
                "layers": [
                    _build_descriptor("layer.v1.tar", layer, size)
                    for layer, size in zip(layers, sizes, strict=True)
                ],
            }
        )
        entry = _build_descriptor("manifest.v1+json", digest_of(manifest), len(manifest))
        entry["annotations"] = {"io.containerd.image.name": self._name}
        return {
            f"{self._prefix}manifest": manifest,
            "index.json": msgspec.json.encode({"schemaVersion": 2, "manifests": [entry]}),
            "oci-layout": b'{"imageLayoutVersion":"1.0.0"}',
        }


def _build_descriptor(kind: str, digest: str, size: int) -> dict[str, object]:
    return {"mediaType": f"{_OCI}.{kind}", "digest": digest, "size": size}
