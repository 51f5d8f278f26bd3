"""What nodes send one another: raft, gossip, calls, snapshots, images."""

import zlib
from typing import Any

import msgspec
from hypothesis import strategies as st

from swarmd.agent.actions import Pull
from swarmd.api.leader import ForwardedRequest, ForwardedResponse
from swarmd.dataplane.withdrawal_delivery import Notice
from swarmd.dataplane.withdrawals import Withdrawn
from swarmd.errors import WireError
from swarmd.gossip import wire as gossip
from swarmd.gossip.keyring import keyring
from swarmd.health.doctor.facts import Asked, Examined
from swarmd.images.copies import Offer, Wanted
from swarmd.images.on_nodes import NodeImage
from swarmd.images.sources import Search, Source
from swarmd.kept_logs.query import Batch, Query
from swarmd.manager.ca_server import Issued, JoinCall, RenewCall
from swarmd.manager.raft_join import EnlistCall
from swarmd.manager.recovery import AnnouncementReply, LeaderAnnouncement
from swarmd.model import assignment
from swarmd.model.cluster import Lock
from swarmd.model.history import Event
from swarmd.model.networking import standalone
from swarmd.model.networking.dataplane_delta import PlaneChange
from swarmd.model.node import NodeDescription
from swarmd.model.storage.stamps import StampReport
from swarmd.model.usage import Current, Series
from swarmd.net import rpc
from swarmd.net.frames import FrameDecoder, frame_header
from swarmd.node.container_inventory import _Listing
from swarmd.peers.manager_picker import Directory
from swarmd.ports.engine import Writer
from swarmd.raft import messages as raft
from swarmd.raft import snapshot
from swarmd.raft.membership import Configuration
from swarmd.store import apply as store
from swarmd.store.entry import (
    PutCertificate,
    PutFailover,
    PutLogin,
    PutLoss,
    PutNetwork,
    PutNode,
    PutOperation,
    PutPlan,
    PutReceiver,
    PutSpec,
    PutStackObject,
    PutStackRevision,
    PutTask,
    PutVolume,
    decode,
)
from swarmd.store.history import NO_TASK_HISTORY, Chunk, _Head
from swarmd.store.tables import Tables
from swarmd.volumes.messages import Order, Report
from swarmd.volumes.transfer import Answer, Ask
from swarmd.wire.packed import unpack
from tests.fuzz.damage import damaged, json, packed
from tests.fuzz.decoder import Decoder
from tests.fuzz.sample import packed_sample
from tests.unit.engine.helpers.archive import CONFIG, INDEX, LAYER, MANIFEST, archive_of, rewritten
from tests.unit.gossip.helpers.wire import CRYPTO, KEYS, MESSAGES, RANDOM
from tests.unit.raft.helpers.messages import EVERY
from tests.unit.store import records

#: What is sent within calls: the payloads.
PAYLOADS: tuple[Any, ...] = (
    *(ForwardedRequest, ForwardedResponse, Directory, EnlistCall, JoinCall, RenewCall, Issued),
    *(
        Withdrawn,
        LeaderAnnouncement,
        AnnouncementReply,
        PlaneChange,
        Asked,
        Examined,
        Current,
        Series,
        Query,
        Batch,
        Lock,
    ),
    *(PutPlan, PutStackObject, PutStackRevision, NodeDescription, PutVolume, StampReport),
    *(Pull, bool, str, list[str], frozenset[str]),  # the `images.*` calls
    *(
        PutCertificate,
        PutFailover,
        PutLogin,
        PutLoss,
        PutOperation,
        PutReceiver,
        Order,
        Report,
        Ask,
        Answer,
    ),
    *(Notice, list[Notice], frozenset[Notice], list[Writer]),
    *(NodeImage, Offer, Wanted, Source, Search, list[bytes], _Listing),
    *(
        standalone.AttachRequest,
        standalone.Attached,
        standalone.StandaloneContainers,
        standalone.Misplaced,
    ),
    *(assignment.SessionRequest, assignment.SessionMessage, assignment.Heartbeat),
    *(assignment.Assignments, assignment.PayloadRequest, assignment.PayloadData),
    *(assignment.StatusReport, assignment.LogSubscription, assignment.LogBatch),
)

_PACKET = gossip.pack("n1", [gossip.encode(message) for message in MESSAGES])
_EVENTS = packed_sample(list[Event])
_KEYRING = keyring(KEYS[:2])
_UNREADABLE_DOCUMENTS = (b'{"os":"\xff"}', b'{"a":' + b"[" * 20_000)


def _changes() -> tuple[Any, ...]:
    return (
        PutNode(record=records.node("n1")),
        PutNetwork(record=records.network("w1", a="b")),
        PutSpec(record=records.stored("s1", 1)),
        PutTask(record=records.task("t1", "s1")),
    )


def _image() -> bytes:
    tables = Tables()
    store.apply(tables, 7, records.entry(*_changes(), request_id="r"))
    first = (b"\0a", 6, 2)
    last = (b"\0b", 7, 2)
    head = snapshot.Head(snapshot.FORMAT, first, last, Configuration(("1",), ("2",)))
    return snapshot.join([snapshot.encode_head(head), *store.snapshot(tables.view())])


def _raft(frame: bytes) -> None:
    """As `raft.links` and `raft.guard` do."""
    message = raft.decode(frame)
    if isinstance(message, raft.Append):
        raft.decode_entries(message, 1000)


def _frames(data: bytes) -> None:
    decoder = FrameDecoder(1000)
    for at in range(0, len(data), 7):
        decoder.feed(data[at : at + 7])


def _snapshot(data: bytes) -> None:
    snapshot.head_of(data)
    store.restore(snapshot.slices(data))


def _history(head: bytes) -> None:
    NO_TASK_HISTORY.restored(iter([head, packed_sample(Chunk)])).chunks()


def _chunk(data: bytes) -> None:
    Chunk(1, 1, 1, len(_EVENTS), data).events()


def _answer(frame: bytes) -> None:
    answer = rpc.decode_answer(frame)
    if isinstance(answer, rpc.Error):
        str(rpc.raised_by(answer))


def _payload(kind: Any) -> Decoder:
    return Decoder(
        name=f"call {kind.__name__}",
        read=lambda data: unpack(data, kind),
        inputs=packed([packed_sample(kind)]),
        raises=(WireError,),
    )


DECODERS = (
    Decoder(
        name="raft message",
        read=_raft,
        inputs=packed([raft.encode(one) for one in EVERY]),
        raises=(),
    ),
    Decoder(name="raft snapshot", read=_snapshot, inputs=packed([_image()]), raises=(WireError,)),
    Decoder(
        name="log entry",
        read=decode,
        inputs=packed([records.command(records.entry(*_changes()))]),
        raises=(WireError,),
    ),
    Decoder(
        name="gossip packet", read=gossip.unpack, inputs=packed([_PACKET]), raises=(WireError,)
    ),
    Decoder(
        name="gossip datagram",
        read=lambda data: gossip.unseal(data, _KEYRING, CRYPTO),
        inputs=damaged([gossip.seal(_PACKET, _KEYRING, CRYPTO, RANDOM)]),
        raises=(WireError,),
    ),
    Decoder(
        name="frames",
        read=_frames,
        inputs=damaged([frame_header(9) + b"a" * 9 + frame_header(0) + frame_header(900)]),
        raises=(WireError,),
    ),
    Decoder(
        name="call",
        read=rpc.decode_question,
        inputs=packed(
            [
                rpc.encode(one)
                for one in (rpc.Call(1, "m", b"p", False), rpc.Cancel(1), rpc.Credit(1, 9))
            ]
        ),
        raises=(WireError,),
    ),
    Decoder(
        name="answer",
        read=_answer,
        inputs=packed(
            [
                rpc.encode(one)
                for one in (
                    *(rpc.Reply(1, b"p"), rpc.Item(1, b"p"), rpc.End(1)),
                    rpc.Error(1, "NotFoundError", "no", {"kind": "service", "reference": "web"}),
                )
            ]
        ),
        raises=(WireError,),
    ),
    Decoder(
        name="history in a snapshot",
        read=_history,
        inputs=packed([msgspec.msgpack.encode(_Head(1, 1, 1, [packed_sample(Event)], 1))]),
        raises=(WireError,),
    ),
    Decoder(
        name="history chunk",
        read=_chunk,
        inputs=packed([_EVENTS]).map(zlib.compress)
        | damaged([zlib.compress(_EVENTS)])
        | st.just(zlib.compress(bytes(4 << 20))),
        raises=(WireError,),
    ),
    *map(_payload, PAYLOADS),
    Decoder(
        name="image archive",
        read=lambda data: rewritten(CONFIG, [], data),
        inputs=damaged([archive_of(CONFIG, LAYER)]),
        raises=(WireError,),
    ),
    Decoder(
        name="document in an image archive",
        read=lambda data: rewritten(data, [data, MANIFEST], archive_of(CONFIG, LAYER, data)),
        inputs=json([CONFIG, MANIFEST, INDEX]) | st.sampled_from(_UNREADABLE_DOCUMENTS),
        raises=(WireError,),
    ),
)
