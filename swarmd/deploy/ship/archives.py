"""The content of a built image, and the archive in which its missing layers travel."""

import gzip
import io
import json
import os
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from compression import zstd
from pathlib import Path
from typing import IO, cast

from swarmd.client.http import Json
from swarmd.engine.archive import layers_of
from swarmd.engine.built import GZIP_MAGIC, ZSTD_MAGIC
from swarmd.errors import PreconditionError
from swarmd.lib.large_files import choose_large_temp_dir

#: The keys of an image's config that affect its containers.  The other keys describe the build.
_SETTINGS = """
    Cmd Entrypoint Env ExposedPorts Healthcheck Labels OnBuild Shell StopSignal User Volumes WorkingDir
""".split()  # noqa: SIM905
_COPY_BYTES = 1 << 20
#: The output of level 1 is smaller than that of gzip, and takes a quarter of the time.
_ZSTD_LEVEL = 1
_MAX_ZSTD_THREADS = 4


def config_of(inspected: Json) -> bytes:
    """Build the config of the shipped image from `docker image inspect` of the built one.

    It has no time, no history and no attestation, so equal content has an equal digest.  The id
    of the built image would not do: it depends on the image store, and may change with each build.
    """
    built_config = inspected.get("Config") or {}
    config = {
        "architecture": inspected["Architecture"],
        "variant": inspected.get("Variant"),
        "os": inspected["Os"],
        "created": "1970-01-01T00:00:00Z",
        "config": {key: built_config[key] for key in _SETTINGS if built_config.get(key)},
        "rootfs": {"type": "layers", "diff_ids": inspected["RootFS"].get("Layers") or []},
    }
    present = {key: value for key, value in config.items() if value not in (None, "")}
    return json.dumps(present, sort_keys=True, separators=(",", ":")).encode()


def write_archive(target: IO[bytes], config: bytes, saved: Path | None, known: int) -> None:
    """Call `write_layers` with the layers in the output of `docker save`, except the lowest `known`."""
    layers = _read_saved(saved, layers_of(config), known) if saved else ()
    write_layers(target, config, layers)


def write_layers(target: IO[bytes], config: bytes, layers: Iterable[IO[bytes]]) -> None:
    """Write the config and these uncompressed layers as a tar, compressed by zstd."""
    with (
        zstd.ZstdFile(target, "wb", options=_choose_zstd_options()) as zipped,
        tarfile.TarFile(
            fileobj=zipped, mode="w", format=tarfile.PAX_FORMAT, copybufsize=_COPY_BYTES
        ) as archive,
    ):
        _add_member(archive, "config", io.BytesIO(config))
        for number, layer in enumerate(layers):
            _add_member(archive, str(number), layer)


def make_zstd_compressor() -> zstd.ZstdCompressor:
    """Return a compressor for an archive that is not written to a file."""
    return zstd.ZstdCompressor(options=_choose_zstd_options())


def _choose_zstd_options() -> dict[int, int]:
    parameter = zstd.CompressionParameter
    _, max_workers = parameter.nb_workers.bounds()
    threads = min(os.cpu_count() or 1, _MAX_ZSTD_THREADS, max_workers)
    return {parameter.compression_level: _ZSTD_LEVEL, parameter.nb_workers: threads}


def _add_member(archive: tarfile.TarFile, name: str, content: IO[bytes]) -> None:
    member = tarfile.TarInfo(name)
    member.size = content.seek(0, io.SEEK_END)
    content.seek(0)
    archive.addfile(member, content)


def decompress(layer: IO[bytes]) -> IO[bytes]:
    """Open a layer as a plain tar.  Returns the same file if it is not compressed."""
    layer.seek(0)
    start = layer.read(len(ZSTD_MAGIC))
    layer.seek(0)
    if not start.startswith((GZIP_MAGIC, ZSTD_MAGIC)):
        return layer
    return cast("IO[bytes]", zstd.open(layer) if start == ZSTD_MAGIC else gzip.open(layer))


def _read_saved(saved: Path, digests: tuple[str, ...], known_count: int) -> Iterator[IO[bytes]]:
    """Yield each missing layer uncompressed."""
    with tarfile.open(saved) as archive:
        images = json.load(_open_member(archive, "manifest.json"))
        matching = (
            image
            for image in images
            if layers_of(_open_member(archive, image["Config"]).read()) == digests
        )
        if (image := next(matching, None)) is None:
            raise PreconditionError("`docker save` wrote another image than the one that was built")
        for name in dict.fromkeys(image["Layers"][known_count:]):
            layer = _open_member(archive, name)
            if (unpacked := decompress(layer)) is layer:
                yield layer
                continue
            with unpacked, tempfile.TemporaryFile(dir=choose_large_temp_dir()) as plain:
                shutil.copyfileobj(unpacked, plain)
                yield plain


def _open_member(archive: tarfile.TarFile, name: str) -> IO[bytes]:
    try:
        content = archive.extractfile(name)
    except KeyError:
        content = None
    if content is None:
        # The containerd store downloads no layer that it has unpacked before, so a pull cannot help.
        raise PreconditionError(
            f"`docker save` left out {name}, because this machine's engine has a layer only in "
            "unpacked form: remove the base image, and the images, containers and build cache that "
            "share its layers. Then build again"
        )
    return content
