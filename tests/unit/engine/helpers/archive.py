"""The helpers of `test_archive` that other tests use too."""

import gzip
import io
import json
import tarfile
from collections.abc import Sequence

from swarmd.engine.archive import ArchiveVerifier, digest_of

LAYER = b"layer" * 300
PACKED = gzip.compress(LAYER)


def config_of(layer: bytes, architecture: str = "amd64") -> bytes:
    rootfs = {"diff_ids": [digest_of(layer)]}
    fields = {"os": "linux", "architecture": architecture, "config": {}, "rootfs": rootfs}
    return json.dumps(fields).encode()


def manifest_of(config: bytes) -> bytes:
    layers = [{"digest": digest_of(PACKED)}]
    return json.dumps({"config": {"digest": digest_of(config)}, "layers": layers}).encode()


CONFIG = config_of(LAYER)
ARM = config_of(LAYER, "arm64")
OTHER = config_of(b"other")
MANIFEST = manifest_of(CONFIG)
INDEX = json.dumps(
    {"manifests": [{"digest": digest_of(manifest_of(one))} for one in (ARM, CONFIG)]}
).encode()


def archive_of(*contents: bytes) -> bytes:
    """With a tag and a link, which must not reach the engine."""
    tagged = b'[{"Config": "blobs/0", "Layers": ["blobs/1"], "RepoTags": ["bank:latest"]}]'
    files = {"manifest.json": tagged} | {f"blobs/{n}": data for n, data in enumerate(contents)}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        link = tarfile.TarInfo("index.json")
        link.type = tarfile.SYMTYPE
        link.linkname = "blobs/0"
        tar.addfile(link)
        for name, data in files.items():
            info = tarfile.TarInfo(name)
            info.size = len(data)
            info.pax_headers = {"size": str(len(data))}
            tar.addfile(info, io.BytesIO(data))
    return out.getvalue()


def loaded(archive: bytes) -> list[bytes]:
    """The config and layers that an engine would take from a rewritten archive."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert all(one.isfile() for one in tar)
        files = {one.name: tar.extractfile(one).read() for one in tar}
    [image] = json.loads(files.pop("manifest.json"))
    assert set(image) == {"Config", "Layers"}
    assert all(name.isdigit() for name in files)
    return [files[name] for name in (image["Config"], *image["Layers"])]


def rewritten(pinned: bytes, manifests: Sequence[bytes], archive: bytes, step: int = 700) -> bytes:
    verifier = ArchiveVerifier(digest_of(pinned), manifests, "x86_64", 50_000)
    parts = [verifier.feed(archive[at : at + step]) for at in range(0, len(archive), step)]
    return b"".join(parts) + verifier.finish()
