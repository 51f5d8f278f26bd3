"""Raft's wire messages: msgpack arrays with the kind first; msgspec checks every field.

A frame is untrusted until it is decoded here: unknown kinds and fields out of bounds decode to
None and are dropped by the caller.  Fields appended to an array by a later version are ignored.
The entries of an append are encoded once for all peers, hence `Raw`.
"""

from typing import Annotated

import msgspec

from swarmd.errors import WireError
from swarmd.raft.membership import MEMBERSHIP, Entry, parse_change

#: A term, an index or a counter.
Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_Digest = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]


class Piece(msgspec.Struct, frozen=True, array_like=True):
    """A piece of a snapshot, with the index, term, size and digest of the whole."""

    index: Number
    term: Number
    size_bytes: Number
    sha256: _Digest
    offset: Number
    data: bytes


class Append(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The entries that follow (`prev_index`, `prev_term`); without entries, a heartbeat.

    `number` counts the appends that were sent to this peer.
    """

    term: Number
    prev_index: Number
    prev_term: Number
    commit: Number
    number: Number
    #: [[command, index, term], ...]; see `decode_entries`
    entries: msgspec.Raw


class Chunk(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The heartbeat to a peer that needs a snapshot.

    It carries a piece of the snapshot, or None while no piece can be sent.
    """

    term: Number
    commit: Number
    number: Number
    piece: Piece | None


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The answer to the append with this `number`.

    With `success`, the sender holds all entries before `next_index`.  With `reset`, it asks the
    leader to resend the entries from `next_index` on.
    """

    term: Number
    number: Number
    next_index: Number
    success: bool
    reset: bool


class RequestVote(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A candidate's request for a vote (paper §5.2)."""

    term: Number
    last_index: Number
    last_term: Number


class Vote(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A granted vote; refusals are not sent."""

    term: Number


class PreVote(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The question whether the peer would vote for us in this term (diss. §9.6)."""

    term: Number
    last_index: Number
    last_term: Number


class PreVoteYes(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """A granted pre-vote for `term`."""

    term: Number


class Behind(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Informs a peer that its term is stale; `term` is the sender's."""

    term: Number


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Asks the peer to campaign at once (diss. §3.10)."""

    term: Number


class Read(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The question whether we are still the peer's leader (diss. §6.4)."""

    term: Number
    id: Number


class ReadOk(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Answers a Read: the receiver was the sender's leader when this was sent."""

    term: Number
    id: Number


Message = (
    Append
    | Chunk
    | Ack
    | RequestVote
    | Vote
    | PreVote
    | PreVoteYes
    | Behind
    | TimeoutNow
    | Read
    | ReadOk
)

#: msgspec raises ValueError for text that is not UTF-8.
_DECODE_ERRORS = (msgspec.MsgspecError, ValueError, RecursionError)

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Message)
_entries_decoder = msgspec.msgpack.Decoder(list[tuple[bytes, Number, Number]])


def encode(message: Message) -> bytes:
    """Encode a message as one frame."""
    return _encoder.encode(message)


def decode(frame: bytes) -> Message | None:
    """Decode a frame; None if it is malformed or of an unknown kind."""
    try:
        message: Message = _decoder.decode(frame)
    except _DECODE_ERRORS:
        return None
    return message


def encode_entries(entries: list[Entry]) -> msgspec.Raw:
    """Encode entries for an `Append`."""
    return msgspec.Raw(_encoder.encode(entries))


def decode_entries(append: Append, max_command_bytes: int) -> list[Entry] | None:
    """Decode an append's entries; return None if a correct leader could not have sent them.

    Indexes must follow `prev_index` consecutively.  Terms must neither fall nor exceed the
    leader's.  Commands must have a type byte and fit the limit, and membership changes must parse.
    """
    try:
        entries = _entries_decoder.decode(append.entries)
    except _DECODE_ERRORS:
        return None
    index = append.prev_index
    term = append.prev_term
    for command, entry_index, entry_term in entries:
        index += 1
        if entry_index != index or not term <= entry_term <= append.term:
            return None
        if not _is_valid_command(command, max_command_bytes):
            return None
        term = entry_term
    return entries


def _is_valid_command(command: bytes, max_command_bytes: int) -> bool:
    # A command is a type byte and then the body, to which the limit applies.
    if not 1 <= len(command) <= max_command_bytes + 1:
        return False
    has_known_type = command[0] <= MEMBERSHIP
    if not has_known_type:
        return False
    try:
        parse_change(command)
    except WireError:
        return False
    return True
