"""What people, their tools and their containers send: JSON, files, names, tokens, an environment."""

from functools import partial
from types import SimpleNamespace

import msgspec
from hypothesis import strategies as st

from swarmd.api import routes, socket_activation
from swarmd.api.read import parse_filters
from swarmd.ca.locks import parse_unlock_key
from swarmd.ca.tokens import join_token, parse_token
from swarmd.compose import ComposeError, load, specs
from swarmd.compose.reading.envfile import parse_env_file, parse_service_env
from swarmd.compose.render import render
from swarmd.dataplane.dns import packets
from swarmd.dataplane.dns.sockets import take_packets
from swarmd.errors import BadRequestError, InvalidArgumentError, StateError, SwarmError, WireError
from swarmd.model.cluster import ClusterSpec
from swarmd.model.network import NetworkSpec
from swarmd.model.node import NodeSpec
from swarmd.model.spec import ServiceSpec
from swarmd.peers import identity
from swarmd.store import apply as store
from swarmd.wire import backup, network, node, payload, service, swarm
from swarmd.wire.codec import decode
from swarmd.wire.packed import unpack
from tests.fuzz.damage import damaged, json, packed, text
from tests.fuzz.decoder import Decoder
from tests.fuzz.sample import packed_sample, sample
from tests.unit.compose.files import FOLDER, read_data
from tests.unit.compose.helpers.any_file import FULL

#: What a body may be refused with: `api.read.read_json` makes 400 of msgspec's.
BODY = (msgspec.MsgspecError, UnicodeError, RecursionError, SwarmError)

_YAML = b"""
x-a: &a {image: busybox, environment: [A=1, "B=${C:-d}"]}
services:
  web: {<<: *a, ports: ["80-90:80-90"], command: "a 'b c'"}
  db:
    image: db
    healthcheck: {test: [CMD, x], interval: 1m30s}
networks: {front: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}
"""
_QUERY = b"\0\7\1\0\0\1\0\0\0\0\0\1\3web\5front\0\0\1\0\1\0\0\x29\4\xd0\0\0\0\0\0\0"


def _body(kind: object) -> bytes:
    return msgspec.json.encode(sample(kind))


def _compose(data: bytes) -> None:
    found = load([("f.yml", data.decode("utf-8", "replace"))], {}, folder=FOLDER)
    specs(found, "s", read_data=read_data)
    render(found)


def _dns(data: bytes) -> None:
    query = packets.read(data)
    if query is not None:
        answer = packets.Answer(("10.0.0.1", "fd00::1"), "web.front")
        packets.write(query, packets.NOERROR, answer, ttl_s=1, longest=query.longest)


def _dns_stream(data: bytes) -> None:
    for packet in take_packets(bytearray(data)):
        _dns(packet)


def _restored(data: bytes) -> None:
    """As `swarmd restore` and the daemon behind it."""
    store.restore(unpack(data, backup.State).slices)


def _environment(data: bytes) -> None:
    names = ("LISTEN_FDS", "LISTEN_FDNAMES")
    given = dict(zip(names, data.decode("latin-1").split("\n"), strict=False))
    socket_activation.descriptors({"LISTEN_PID": "7", **given}, 7)


DECODERS = (
    Decoder(
        name="service",
        read=lambda data: service.decode_spec(data, (1, 51)),
        inputs=json([_body(ServiceSpec)]),
        raises=BODY,
    ),
    Decoder(name="node", read=node.decode_spec, inputs=json([_body(NodeSpec)]), raises=BODY),
    Decoder(
        name="network", read=network.decode_create, inputs=json([_body(NetworkSpec)]), raises=BODY
    ),
    Decoder(
        name="secret or config",
        read=payload.decode_spec,
        inputs=json([b'{"Name":"a","Labels":{"a":"b"},"Data":"YQ==","Driver":{"Name":"x"}}']),
        raises=BODY,
    ),
    Decoder(
        name="swarm init",
        read=swarm.decode_init,
        inputs=json([_body(swarm.InitRequest)]),
        raises=BODY,
    ),
    Decoder(
        name="swarm update",
        read=swarm.decode_update,
        inputs=json([_body(ClusterSpec)]),
        raises=BODY,
    ),
    *(
        Decoder(name=name, read=partial(decode, kind=kind), inputs=json([_body(kind)]), raises=BODY)
        for name, kind in (("swarm join", swarm.JoinRequest), ("swarm unlock", swarm.UnlockRequest))
    ),
    Decoder(
        name="request path",
        read=lambda data: routes.find("POST", data.decode("latin-1")),
        inputs=damaged([b"/services/a%20b/update", b"/%73warm/init"]),
        raises=(),
    ),
    Decoder(
        name="unlock key",
        read=lambda data: parse_unlock_key(data.decode("utf-8", "replace")),
        inputs=damaged([b"SWMKEY-1-" + b"A" * 43]),
        raises=(BadRequestError,),
    ),
    Decoder(
        name="node.json",
        read=lambda data: identity.load(SimpleNamespace(read=lambda _: data)),
        inputs=json([_body(identity.Identity)]) | st.just(b'{"node_id":"\xff"}'),
        raises=(StateError,),
    ),
    Decoder(
        name="filters",
        read=lambda data: parse_filters(data.decode("utf-8", "replace")),
        inputs=json([b'{"name":["a"],"label":{"a=b":true}}']),
        raises=(InvalidArgumentError,),
    ),
    Decoder(
        name="join token",
        read=lambda data: parse_token(data.decode("utf-8", "replace")),
        inputs=damaged([join_token("root", "a" * 25).encode()]),
        raises=(InvalidArgumentError,),
    ),
    Decoder(
        name="compose file",
        read=_compose,
        inputs=damaged([_YAML, msgspec.json.encode(FULL)]) | json([msgspec.json.encode(FULL)]),
        raises=(ComposeError,),
        each_bytes=20_000,  # a tree of YAML nodes, and one stack of many short words
    ),
    Decoder(
        name=".env file",
        read=lambda data: parse_env_file(data.decode("utf-8", "replace")),
        inputs=text([b"A=1\nexport B='c d'\nE=\"${A} \\n\" # f\n"], "aB=$'\"{}:-# \n\\"),
        raises=(InvalidArgumentError,),
    ),
    Decoder(
        name="env_file",
        read=lambda data: parse_service_env(data.decode("utf-8", "replace"), "f"),
        inputs=text([b"A=1\nB\n# c\n"], "aB=# \n\r"),
        raises=(InvalidArgumentError,),
    ),
    Decoder(name="DNS query", read=_dns, inputs=damaged([_QUERY]), raises=()),
    Decoder(
        name="DNS queries over TCP",
        read=_dns_stream,
        inputs=damaged([(len(_QUERY).to_bytes(2) + _QUERY) * 3]),
        raises=(),
    ),
    Decoder(
        name="backup file",
        read=backup.check,
        inputs=damaged([backup.seal(b"state", "secret", bytes(backup.SALT_BYTES))]),
        raises=(InvalidArgumentError,),
    ),
    Decoder(
        name="state in a backup",
        read=_restored,
        inputs=packed([packed_sample(backup.State)]),
        raises=(WireError,),
    ),
    Decoder(
        name="inherited sockets",
        read=_environment,
        inputs=text([b"2\nfront:api", b"1\n"], "0123456789:\nab"),
        raises=(StateError,),
    ),
)
