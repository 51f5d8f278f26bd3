"""Images as the OCI specifies them, in memory, and their upload to a registry without an engine."""

import base64
import gzip
import hashlib
import io
import json
import tarfile
from collections.abc import Mapping
from http.client import HTTPConnection, HTTPResponse
from typing import Any, NamedTuple, Self
from urllib.parse import urlsplit

from tools.lab.shell import LabError, sh

_TYPE = "application/vnd.oci.image"
#: Debian's names of architectures that differ from Go's.
_ARCHITECTURES = {"armhf": "arm", "i386": "386", "ppc64el": "ppc64le"}


class Layer(NamedTuple):
    """A compressed tar archive."""

    packed: bytes
    #: the digest of the archive before compression
    diff_id: str

    @classmethod
    def of_tar(cls, tar: bytes) -> Self:
        """The same archive always gives the same layer."""
        return cls(gzip.compress(tar, 6, mtime=0), _digest(tar))

    @classmethod
    def of_files(cls, files: Mapping[str, str]) -> Self:
        """Texts by their paths.  One that begins with `#!` is a program."""
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as tar:
            for path, text in files.items():
                entry = tarfile.TarInfo(path.lstrip("/"))
                data = text.encode()
                entry.mode = 0o755 if text.startswith("#!") else 0o644
                entry.size = len(data)
                tar.addfile(entry, io.BytesIO(data))
        return cls.of_tar(out.getvalue())


class Image(NamedTuple):
    """Layers, and what a Dockerfile sets: `Env`, `Cmd`, `User` and so on."""

    layers: tuple[Layer, ...]
    config: Mapping[str, Any]

    def derived(self, files: Mapping[str, str], **config: Any) -> Image:
        """An image on top of this one.  `Env` is added to; other settings are replaced."""
        env = [*self.config.get("Env", ()), *config.get("Env", ())]
        return Image((*self.layers, Layer.of_files(files)), {**self.config, **config, "Env": env})


def push(image: Image, name: str, registry: HTTPConnection, login: str) -> None:
    """Upload an image as `REPOSITORY:TAG`.  `login` is `USER:PASSWORD`.  Raises LabError."""
    repository, _, tag = name.partition(":")
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}

    def ask(method: str, target: str, body: bytes = b"", kind: str = "") -> HTTPResponse:
        content = {"Content-Type": kind or "application/octet-stream"}
        registry.request(method, target, body, headers | content)
        answer = registry.getresponse()
        text = answer.read()
        if answer.status >= 400 and method != "HEAD":
            raise LabError(f"push of {name}: {method} {target}: {answer.status} {text[:300]!r}")
        return answer

    def upload(data: bytes, kind: str) -> Mapping[str, object]:
        digest = _digest(data)
        if ask("HEAD", f"/v2/{repository}/blobs/{digest}").status != 200:
            place = urlsplit(ask("POST", f"/v2/{repository}/blobs/uploads/").headers["Location"])
            ask("PUT", f"{place.path}?{place.query}&digest={digest}", data)
        return {"mediaType": f"{_TYPE}.{kind}", "digest": digest, "size": len(data)}

    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{_TYPE}.manifest.v1+json",
        "config": upload(_config(image), "config.v1+json"),
        "layers": [upload(layer.packed, "layer.v1.tar+gzip") for layer in image.layers],
    }
    body = json.dumps(manifest).encode()
    ask("PUT", f"/v2/{repository}/manifests/{tag}", body, f"{_TYPE}.manifest.v1+json")


def archive(image: Image, name: str) -> bytes:
    """What `docker load` reads as the image `REPOSITORY:TAG`."""
    layers = {f"{number}.tar.gz": layer.packed for number, layer in enumerate(image.layers)}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": list(layers)}]
    described = {"config.json": _config(image), "manifest.json": json.dumps(manifest).encode()}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for path, data in (layers | described).items():
            entry = tarfile.TarInfo(path)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    return out.getvalue()


def _config(image: Image) -> bytes:
    architecture = sh("dpkg", "--print-architecture").strip()
    described = {
        "architecture": _ARCHITECTURES.get(architecture, architecture),
        "os": "linux",
        "config": image.config,
        "rootfs": {"type": "layers", "diff_ids": [layer.diff_id for layer in image.layers]},
    }
    return json.dumps(described).encode()


def _digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"
