"""Responses of other programs: the engine, an external CA, Prometheus."""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from swarmd.ca import cfssl
from swarmd.engine import observe
from swarmd.errors import EngineError, UnavailableError
from swarmd.net import prometheus
from tests.fuzz.damage import json
from tests.fuzz.decoder import Decoder
from tests.fuzz.sample import sample

_SIGNED = b'{"success":true,"result":{"certificate":"PEM"},"errors":[]}'
_REFUSED = b'{"success":false,"result":null,"errors":[{"code":1,"message":"no"}]}'
_VECTOR = b'{"status":"success","data":{"resultType":"vector","result":[{"value":[1,"2"]}]}}'
_SCALAR = b'{"status":"success","data":{"resultType":"scalar","result":[1,"2"]}}'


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
    _engine("container", observe.container, observe._Inspected),
    _engine("info", lambda data: observe.info(data, b"{}", "1.51"), observe._Info),
    _engine("event", observe.event, observe._Event),
    _engine("networks", observe.networks, list[observe._Network]),
    _engine("volume", observe.volume, observe._Volume),
    _engine("error", observe.problem, observe._Problem),
    _engine("pull progress", observe.pull_progress, observe._Progress),
)
