"""Responses of other programs: the engine, an external CA, Prometheus."""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from swarmd.ca import cfssl
from swarmd.engine import observe, volumes
from swarmd.errors import EngineError, UnavailableError
from swarmd.importing.output import stack_file
from swarmd.importing.stack import Stack
from swarmd.importing.swarm import LISTS, import_swarm
from swarmd.lib.decoding import UNREADABLE
from swarmd.net import prometheus
from tests.fuzz.damage import json
from tests.fuzz.decoder import Decoder
from tests.fuzz.sample import sample
from tests.unit.importing.helpers.swarm import SWARM

_SIGNED = b'{"success":true,"result":{"certificate":"PEM"},"errors":[]}'
_REFUSED = b'{"success":false,"result":null,"errors":[{"code":1,"message":"no"}]}'
_VECTOR = b'{"status":"success","data":{"resultType":"vector","result":[{"value":[1,"2"]}]}}'
_SCALAR = b'{"status":"success","data":{"resultType":"scalar","result":[1,"2"]}}'

_CONTAINER = {
    "Image": "a",
    "Hosts": ["10.0.0.1 a"],
    "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}],
    "Configs": [{"ConfigName": "c", "File": {"Name": "/c"}}],
}
_WEB = {"Name": "web", "TaskTemplate": {"ContainerSpec": _CONTAINER, "Networks": [{"Target": "w"}]}}
_SWARM = {
    **SWARM,
    "services": [*SWARM["services"], {"ID": "t", "Spec": _WEB}],
    "networks": [{"Id": "w", "Name": "front", "Driver": "overlay", "Scope": "swarm", "Labels": {}}],
    "configs": [{"Spec": {"Name": "c", "Data": "YQ==", "Labels": {"a": "b"}}}],
    "secrets": [{"Spec": {"Name": "s"}}],
}


def _import_swarm(data: bytes) -> None:
    try:
        responses = msgspec.json.decode(data, type=dict)
    except UNREADABLE:
        return  # the command reports it before it translates anything
    stack = Stack("stack.files")
    import_swarm(stack, {kind: responses.get(kind) or [] for kind in LISTS}, "")
    stack_file(stack)


def _engine(name: str, read: Callable[[bytes], object], kind: Any) -> Decoder:
    inputs = json([msgspec.json.encode(sample(kind))])
    return Decoder(name=f"engine's {name}", read=read, inputs=inputs, raises=(EngineError,))


DECODERS = (
    Decoder(
        name="external CA",
        read=cfssl.certificate_in,
        inputs=json([_SIGNED, _REFUSED]),
        raises=(UnavailableError,),
    ),
    Decoder(
        name="Prometheus",
        read=partial(prometheus.number_in, "http://prometheus", 200),
        inputs=json([_VECTOR, _SCALAR]),
        raises=(UnavailableError,),
    ),
    Decoder(
        name="imported swarm",
        read=_import_swarm,
        inputs=json([msgspec.json.encode(_SWARM)]),
        each_bytes=20_000,  # the result is loaded as a Compose file
    ),
    _engine("container", observe.container, observe._Inspected),
    _engine("info", lambda data: observe.info(data, b"{}", "1.51"), observe._Info),
    _engine("event", observe.event, observe._Event),
    _engine("networks", observe.networks, list[observe._Network]),
    _engine("volume", volumes.inspected, volumes._Volume),
    _engine("volume sizes", volumes.sizes, volumes._Volumes),
    _engine("volume users", partial(volumes.listed, b"{}"), list[volumes._Container]),
    _engine("error", observe.problem, observe._Problem),
    _engine("pull progress", observe.pull_progress, observe._Progress),
)
