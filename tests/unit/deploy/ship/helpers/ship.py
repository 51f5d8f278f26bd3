"""The helpers of `test_ship` that other tests use too."""

import io
import tarfile

from swarmd import compose
from swarmd.deploy.ship.recipes import Recipe, recipes
from swarmd.engine.archive import digest_of

ALIKE = {"linux/amd64": ["a", "b"]}


def load(*texts: str, beside: str = "") -> compose.Loaded:
    files = [(f"{number}.yml", text) for number, text in enumerate(texts)]
    variables = {"TOKEN": "hidden", "HOME": "/home/me"}
    return compose.load(files, variables, folder="/shop", read_file=lambda _name: beside)


def recipe(service: str, nodes: dict[str, list[str]] = ALIKE) -> Recipe:
    secrets = "secrets: {file: {file: './a,b'}, token: {environment: TOKEN}}"
    return recipes(load(f"services:\n  web: {{{service}}}\n{secrets}"), "/shop", nodes)[0]


def inspected(*layers: bytes, **config: object) -> dict:
    listed = {"Layers": list(map(digest_of, layers))}
    return {"Architecture": "amd64", "Os": "linux", "RootFS": listed, "Config": config}


def contents(data: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return {one.name: archive.extractfile(one).read() for one in archive}
