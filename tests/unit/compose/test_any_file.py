"""Whatever stands in a compose file, it is deployed or refused: nothing else is ever raised."""

import contextlib
import json

import pytest
from hypothesis import given, settings, strategies

from swarmd.compose import ComposeError, load, specs
from swarmd.compose.reading.document import Json
from swarmd.compose.render import render
from tests.unit.compose.files import FOLDER, read_data, stack
from tests.unit.compose.helpers.any_file import FULL

_PATHS: list[tuple[str | int, ...]] = []


def _collect(value: Json, path: tuple[str | int, ...]) -> None:
    _PATHS.append(path)
    children: list[tuple[str | int, Json]] = []
    if isinstance(value, dict):
        children = list(value.items())
    elif isinstance(value, list):
        children = list(enumerate(value))
    for part, child in children:
        _collect(child, (*path, part))


_collect(FULL, ())
_SCALARS = (
    strategies.none()
    | strategies.booleans()
    | strategies.integers(-(10**20), 10**20)
    | strategies.floats(allow_nan=False, allow_infinity=False)
    | strategies.text(alphabet="abc019.:/-_=$ {}'\"~#\\", max_size=8)
)
_ANYTHING = strategies.recursive(
    _SCALARS,
    lambda inner: (
        strategies.lists(inner, max_size=3)
        | strategies.dictionaries(strategies.text(alphabet="ab.-x", max_size=4), inner, max_size=3)
    ),
    max_leaves=5,
)


def _replaced(value: Json, path: tuple[str | int, ...], new: Json) -> Json:
    if not path:
        return new
    if isinstance(value, dict):
        return {
            key: _replaced(item, path[1:], new) if key == path[0] else item
            for key, item in value.items()
        }
    assert isinstance(value, list)
    return [
        _replaced(item, path[1:], new) if index == path[0] else item
        for index, item in enumerate(value)
    ]


def test_the_file_itself_is_deployed() -> None:
    found = load([("f.yml", json.dumps(FULL))], {}, folder=FOLDER)
    assert sorted(specs(found, "s", read_data=read_data).services) == ["s_db", "s_web"]


@pytest.mark.slow
@settings(max_examples=300)
@given(strategies.sampled_from(_PATHS), _ANYTHING)
def test_a_file_with_anything_anywhere_is_deployed_or_refused(
    path: tuple[str | int, ...], new: Json
) -> None:
    text = json.dumps(_replaced(FULL, path, new))
    with contextlib.suppress(ComposeError):
        found = load([("f.yml", text), ("g.yml", json.dumps(FULL))], {}, folder=FOLDER)
        json.dumps(specs(found, "s", read_data=read_data).services)
        render(found)


@settings(max_examples=200)
@given(strategies.text(alphabet="ab:-[]{}&*!|>'\"#%@`,? \n\t<0", max_size=30))
def test_any_text_is_a_file_or_refused(text: str) -> None:
    with contextlib.suppress(ComposeError):
        load([("f.yml", text)], {})


WRITTEN = """
services:
  db: {image: busybox}
  web:
    image: busybox
    depends_on: [db]
    environment: [A=1, B=a$$b]
    ports: ["8080:80"]
    stop_grace_period: 60s
    volumes:
      - data:/d
      - {type: bind, source: ./x, target: /x, bind: {create_host_path: true}}
      - /t
    deploy: {resources: {limits: {cpus: "0.5", memory: 64m}}}
volumes: {data: }
"""
#: What `docker compose config` makes of it.
LONG_FORM = """
name: shop
services:
  db:
    command: null
    entrypoint: null
    image: busybox
    networks: {default: null}
  web:
    command: null
    depends_on: {db: {condition: service_started, required: true}}
    deploy: {resources: {limits: {cpus: 0.5, memory: "67108864"}}, placement: {}}
    entrypoint: null
    environment: {A: "1", B: a$$b}
    image: busybox
    networks: {default: null}
    ports: [{mode: ingress, target: 80, published: "8080", protocol: tcp}]
    stop_grace_period: 1m0s
    volumes:
      - {type: volume, source: data, target: /d, volume: {}}
      - {type: bind, source: /srv/app/x, target: /x, bind: {create_host_path: true}}
      - {type: volume, target: /t, volume: {}}
networks: {default: {name: shop_default}}
volumes: {data: {name: shop_data}}
"""


def test_the_long_form_that_compose_prints_is_the_same_stack() -> None:
    assert stack(LONG_FORM).services == stack(WRITTEN).services
