"""What the registry on the loopback takes, and from whom."""

import contextlib
import gzip
import json
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest

from swarmd.client.http import Response
from swarmd.deploy.ship.archives import zstd
from swarmd.deploy.ship.push import _push, fetch_layers
from swarmd.deploy.ship.receiver import Receiver
from swarmd.engine.archive import digest_of
from swarmd.errors import PreconditionError

LAYERS = [digest_of(b"base"), digest_of(b"new")]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    server = Receiver(LAYERS, 1)
    with server.serve():
        yield server
    server.close_files()


def ask(receiver: Receiver, method: str, target: str, body=None, name: str = "") -> int:
    with contextlib.closing(HTTPConnection(*receiver.server_address)) as connection:
        connection.request(method, f"/v2/{name or receiver.secret}/{target}", body)
        return connection.getresponse().status


def make_manifest(media_type: str, *digests: str) -> str:
    return json.dumps({"layers": [{"mediaType": media_type, "digest": d} for d in digests]})


@pytest.mark.parametrize("compress", [bytes, gzip.compress, zstd.compress])
def test_it_keeps_only_the_wanted_layers_and_serves_none(receiver: Receiver, compress) -> None:
    for content in (b"base", b"other", b"new"):
        assert not receiver.files
        blob = compress(content)
        assert ask(receiver, "PATCH", "blobs/uploads/1", iter([blob[:2], blob[2:]])) == 202
    receiver.files[LAYERS[1]].seek(0)
    assert (receiver.is_complete, receiver.files[LAYERS[1]].read()) == (True, b"new")
    assert ask(receiver, "GET", f"blobs/{LAYERS[1]}") == 404


def test_it_is_on_the_loopback_and_takes_nothing_under_another_name(receiver: Receiver) -> None:
    assert receiver.server_address[0] == "127.0.0.1"
    for method, target in (("PATCH", "blobs/uploads/1"), ("PUT", "manifests/swarmd")):
        assert ask(receiver, method, target, b"new", name="0" * 32) == 404
    assert (receiver.files, receiver.is_reached, receiver.error) == ({}, False, "")


def test_the_manifest_tells_which_blobs_to_ask_for(receiver: Receiver) -> None:
    def look() -> list[int]:
        return [ask(receiver, "HEAD", f"blobs/{digest}") for digest in "ab"]

    assert ask(receiver, "PUT", "manifests/x", make_manifest("vnd.in-toto+json", "c", "d")) == 201
    assert look() == [200, 200]
    assert ask(receiver, "PUT", "manifests/x", make_manifest("layer.v1.tar+gzip", "a", "b")) == 403
    assert look() == [200, 404]


def test_a_push_ends_with_the_last_wanted_layer(receiver: Receiver) -> None:
    """The engine prints nothing more, and would go on with the base."""

    class Silent(Response):
        def chunks(self) -> Iterator[bytes]:
            uploads.submit(ask, receiver, "PATCH", "blobs/uploads/1", b"new")
            return super().chunks()

    near, far = socket.socketpair()
    with near, far, ThreadPoolExecutor(1) as uploads:
        far.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        engine = SimpleNamespace(call=lambda *_: Silent(near.makefile("rb"), near))
        assert (_push(engine, receiver), receiver.is_complete) == ("", True)
    with pytest.raises(ConnectionError):
        ask(receiver, "PATCH", "blobs/uploads/1", b"base")


def test_a_damaged_blob_is_reported(receiver: Receiver) -> None:
    with pytest.raises(ConnectionError):
        ask(receiver, "PATCH", "blobs/uploads/1", gzip.compress(b"new")[:-9])
    assert "ended before" in receiver.error


@pytest.mark.parametrize(
    ("scheme", "platform", "reason"),
    [
        ("ssh", "linux", "not on a local socket"),
        ("unix", "darwin", "in a virtual machine"),
        ("unix", "linux", "does not reach"),
    ],
)
def test_an_engine_elsewhere_is_not_asked_to_push(
    tmp_path, monkeypatch, scheme: str, platform: str, reason: str
) -> None:
    monkeypatch.setattr("sys.platform", platform)
    with contextlib.ExitStack() as cleanup, pytest.raises(PreconditionError, match=reason):
        fetch_layers(f"{scheme}://{tmp_path}/absent", "id", LAYERS, 1, cleanup, warn=pytest.fail)


@pytest.mark.parametrize(
    ("ranges", "reason"),
    [(["10.0.0.0/8"], "add 127.0.0.0/8"), (["::1/128", "127.0.0.0/8"], "does not reach")],
)
def test_an_engine_that_wants_tls_on_the_loopback_gets_its_cure(monkeypatch, ranges, reason):
    info = {"RegistryConfig": {"InsecureRegistryCIDRs": ranges}}
    monkeypatch.setattr("swarmd.deploy.ship.push.Client.get", lambda *_: info)
    with contextlib.ExitStack() as cleanup, pytest.raises(PreconditionError, match=reason):
        fetch_layers("unix:///absent", "id", LAYERS, 1, cleanup, warn=pytest.fail)
