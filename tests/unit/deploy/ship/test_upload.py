"""How layers leave the engine, in which form they travel, and when their copies are made."""

import io
import json
import tarfile
from types import SimpleNamespace

import pytest

from swarmd.deploy.messages import SILENT
from swarmd.deploy.ship import _streaming, steps
from swarmd.deploy.ship.archives import config_of, zstd
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.deploy.ship.docker import Docker
from swarmd.deploy.ship.known_layers import KnownLayers
from swarmd.engine.archive import digest_of
from swarmd.engine.built import chains
from swarmd.errors import PreconditionError, UnavailableError
from tests.unit.cli.canned import Answer, serving
from tests.unit.deploy.ship.helpers.ship import contents, inspected

LAYERS = (b"base" * 200_000, b"new" * 300_000)
IMAGE = {**inspected(*LAYERS), "Id": "1", "Size": 900, "GraphDriver": {"Data": {"UpperDir": "/"}}}
CONFIG = config_of(IMAGE)


def save(*, is_by_digest: bool = True) -> list[bytes]:
    """What the classic store writes, from Engine 25 on or before."""
    names = [f"blobs/sha256/{digest_of(one)[7:]}" for one in LAYERS] if is_by_digest else ["a", "b"]
    files = dict(zip(names, LAYERS, strict=True))
    files["own"] = json.dumps({**json.loads(CONFIG), "history": ["ARG TOKEN=secret"]}).encode()
    files["manifest.json"] = json.dumps([{"Config": "own", "Layers": names}]).encode()
    with tarfile.open(fileobj=(whole := io.BytesIO()), mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    data = whole.getvalue()
    return [data[at : at + 30_000] for at in range(0, len(data), 30_000)]


class Manager:
    """A client of a manager that has so many of the layers."""

    def __init__(self, known: int) -> None:
        self._layers = {"Chains": chains(IMAGE["RootFS"]["Layers"][:known])}
        self.steps: list[str] = []
        self.body = b""
        self.is_streamed = False

    def get(self, _path: str) -> dict:
        return self._layers

    def call(self, _method: str, _path: str, query: dict, body) -> io.BytesIO:
        self.steps.append(query.get("only", "both"))
        self.body = b"".join(body)
        self.is_streamed = not isinstance(body, io.BufferedReader)
        return io.BytesIO(b'{"Nodes": [], "Problems": [], "NeedsCopies": true}')

    def post(self, _path: str, _body: None, query: dict, _headers: None) -> dict:
        self.steps.append(query["only"])
        return {"Nodes": ["a"], "Problems": []}


def ship(manager: Manager, saved: list[bytes], image: dict = IMAGE) -> PendingCopies:
    docker = SimpleNamespace(
        is_save_faster=lambda *_: True, read_saved=lambda _id: (chunk for chunk in saved)
    )
    copies = PendingCopies(manager, "shop")
    shipper = steps._Shipper(manager, "shop", docker, SILENT, KnownLayers(manager, "shop"))
    shipper.ship("web", image, copies)
    copies.start()
    return copies


@pytest.mark.parametrize("known", [0, 1, 2], ids=["first build", "change", "no change"])
def test_no_deployment_waits_for_spare_copies(known: int) -> None:
    copies = ship(manager := Manager(known), save())
    assert manager.steps == ["load"]
    copies.wait(SILENT)
    assert manager.steps == ["load", "copy"]


@pytest.mark.parametrize(
    ("is_by_digest", "driver", "is_streamed"),
    [
        (True, IMAGE["GraphDriver"], True),
        (False, IMAGE["GraphDriver"], False),
        (True, {"Data": None}, False),
    ],
    ids=["classic store", "old engine", "containerd store"],
)
def test_only_the_config_and_the_missing_layer_travel(is_by_digest, driver, is_streamed) -> None:
    manager = Manager(1)
    ship(manager, save(is_by_digest=is_by_digest), {**IMAGE, "GraphDriver": driver}).wait(SILENT)
    assert list(contents(zstd.decompress(manager.body)).values()) == [CONFIG, LAYERS[1]]
    assert manager.is_streamed == is_streamed


def test_the_upload_is_not_silent_while_known_layers_are_skipped(monkeypatch) -> None:
    monkeypatch.setattr(_streaming, "_MAX_SILENCE_S", -1)
    sent = list(_streaming.stream_archive(CONFIG, iter(save()), 1))
    decompressor = zstd.ZstdDecompressor()
    early = b"".join(map(decompressor.decompress, sent[:3]))
    assert CONFIG in early
    assert b"newnew" not in early
    files = contents(zstd.decompress(b"".join(sent)))
    assert list(filter(None, files.values())) == [CONFIG, LAYERS[1]]


def test_an_export_that_ends_early_fails_the_upload() -> None:
    with pytest.raises(
        PreconditionError, match=r"nothing was deployed: .*`docker save` is damaged"
    ):
        ship(Manager(1), save()[:-10])


@pytest.fixture
def docker(tmp_path, monkeypatch):
    (tmp_path / "docker").touch(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_BUILDKIT", "0")
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    with serving(tmp_path, {"GET /_ping": Answer(b"OK")}) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.host)
        yield Docker(), engine


def test_an_engine_that_breaks_off_is_not_taken_for_the_manager(docker, monkeypatch) -> None:
    def break_off(response):
        response.close()
        yield b"start"
        raise UnavailableError("unexpected EOF")

    docker[1].answers["GET /images/1/get"] = [Answer(b"")]
    monkeypatch.setattr("swarmd.client.http.Response.chunks", break_off)
    with pytest.raises(PreconditionError, match=r"`docker save` failed on this machine.*EOF"):
        list(docker[0].read_saved("1"))


@pytest.mark.parametrize(
    ("history", "layers", "missing", "is_faster"),
    [
        ("CMD:0 COPY:500 FROM:400", 2, 1, True),
        ("CMD:0 COPY:100 FROM:800", 2, 1, False),
        ("COPY:1 RUN:499 FROM:400", 3, 1, False),
        ("COPY:500 WORKDIR:0 FROM:400", 3, 1, True),
        ("COPY:500 WORKDIR:0 FROM:400", 2, 1, True),
        ("RUN:0 FROM:900", 2, 1, False),  # an empty layer must not stand for the one below it
    ],
)
def test_the_whole_image_is_read_only_if_much_of_it_is_new(
    docker, history: str, layers: int, missing: int, is_faster: bool
) -> None:
    rows = (row.split(":") for row in history.split())
    listed = [{"CreatedBy": f"{word} x", "Size": int(size)} for word, size in rows]
    docker[1].answers["GET /images/1/history"] = [Answer(listed)]
    image = {**IMAGE, "RootFS": {"Layers": ["x"] * layers}}
    assert docker[0].is_save_faster(image, missing) == is_faster
    assert not docker[0].is_save_faster({**image, "GraphDriver": {"Data": None}}, missing)
