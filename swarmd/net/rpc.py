"""The RPC protocol, without I/O: many calls and streams at a time on one connection.

A frame is a msgpack array `[kind, ...]`.  One end calls, the other answers:

    caller  → Call(id, method, payload, is_stream)   Credit(id, size)   Cancel(id)
    answers → Reply(id, payload)   Item(id, payload)   End(id)   Error(id, code, message, details)

A stream is paced by credit.  The answering end sends items while it has credit, and the caller
grants more for the items that its reader has taken.  A slow reader therefore buffers at most
STREAM_WINDOW_BYTES and one more item, and delays no other call.

A call ends with exactly one of Reply, Error and End.  A message with an unknown id, such as that of
a cancelled call, is dropped.  An error travels as the name of its class in `errors`, its message
and its attributes, and is raised as that class at the caller.
"""

from collections.abc import Mapping

import msgspec

from swarmd import errors
from swarmd.errors import InvalidArgumentError, SwarmError, WireError
from swarmd.lib.advice import Advice, decode_advice, encode_advice
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.redact import redacted
from swarmd.net.frames import MAX_FRAME_BYTES
from swarmd.old_errors import resolve_code

#: How far a stream may be ahead of its reader.
STREAM_WINDOW_BYTES = 1024 * 1024
#: The longest payload; the rest of the frame is the envelope.
MAX_PAYLOAD_BYTES = MAX_FRAME_BYTES - 1024
#: The limit on an error's text, which may repeat the caller's input.
MAX_ERROR_CHARS = 4096
#: The detail that holds an error's advice as JSON.
_ADVICE_DETAIL = "_advice"


class Call(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A request.  The caller chooses an id that it has not used on this connection."""

    id: int
    method: str
    payload: bytes
    is_stream: bool

    def __repr__(self) -> str:
        return redacted(self, "payload")


class Reply(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to a call."""

    id: int
    payload: bytes

    def __repr__(self) -> str:
        return redacted(self, "payload")


class Error(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The refusal of a call or the failure of a stream."""

    id: int
    #: The name of a class in `swarmd.errors`.
    code: str
    message: str
    #: The error's attributes.
    details: Mapping[str, str | int]


class Item(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """One of a stream's answers."""

    id: int
    payload: bytes

    def __repr__(self) -> str:
        return redacted(self, "payload")


class End(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A stream is over, without error."""

    id: int


class Cancel(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Asks the other end to stop the call's handler and send no answer."""

    id: int


class Credit(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The stream's reader has taken that many bytes of items."""

    id: int
    size_bytes: int


Question = Call | Cancel | Credit
Answer = Reply | Error | Item | End

_encoder = msgspec.msgpack.Encoder()
_questions: msgspec.msgpack.Decoder[Question] = msgspec.msgpack.Decoder(Question)
_answers: msgspec.msgpack.Decoder[Answer] = msgspec.msgpack.Decoder(Answer)

_CLASSES = {
    name: value
    for name, value in vars(errors).items()
    if isinstance(value, type) and issubclass(value, SwarmError)
}


def encode(message: Question | Answer) -> bytes:
    """Encode a message as one frame."""
    return _encoder.encode(message)


def decode_question(frame: bytes) -> Question:
    """Decode a frame that a server received.  Raises WireError."""
    try:
        return _questions.decode(frame)
    except UNREADABLE as error:
        raise WireError(f"not a call: {error}") from error


def decode_answer(frame: bytes) -> Answer:
    """Decode a frame that a caller received.  Raises WireError."""
    try:
        return _answers.decode(frame)
    except UNREADABLE as error:
        raise WireError(f"not an answer: {error}") from error


def check_payload(payload: bytes) -> bytes:
    """Return `payload` after checking its size.

    Raises InvalidArgumentError if it does not fit into a frame.
    """
    if len(payload) > MAX_PAYLOAD_BYTES:
        reason = f"{len(payload)} bytes are too many: {MAX_PAYLOAD_BYTES} fit into one message"
        raise InvalidArgumentError(reason)
    return payload


def error_of(call_id: int, error: SwarmError) -> Error:
    """Return the message that carries `error`.

    A package's own class is sent as its nearest shared base class.
    """
    class_name = next(
        error_class.__name__
        for error_class in type(error).__mro__
        if error_class.__name__ in _CLASSES
    )
    details = {
        name: value[:MAX_ERROR_CHARS] if isinstance(value, str) else value
        for name, value in vars(error).items()
        if isinstance(value, str | int) and not name.startswith("_")
    }
    details["code"] = error.code.value
    advice = error.advice
    if advice.steps and len(str(advice)) <= MAX_ERROR_CHARS:
        details[_ADVICE_DETAIL] = msgspec.json.encode(encode_advice(advice)).decode()
    return Error(id=call_id, code=class_name, message=str(error)[:MAX_ERROR_CHARS], details=details)


def raised_by(error: Error, *, is_from_manager: bool = False) -> SwarmError:
    """Return the exception for a received error.  An unknown class becomes SwarmError.

    Only a manager's advice is kept as steps, because users take those for commands that are safe to
    paste.
    """
    error_class = _CLASSES.get(error.code, SwarmError)
    details = dict(error.details)
    code = resolve_code(details.pop("code", ""), error.message[:MAX_ERROR_CHARS])
    # Bypass the class's `__init__`, whose parameters may differ in the sender's version.
    exception = error_class.__new__(error_class, error.message)
    if error_class is not SwarmError:
        vars(exception).update(
            {name: value for name, value in details.items() if name and name[0] != "_"}
        )
    if code and code is not error_class.code:
        exception.code = code
    if is_from_manager and (advice := _read_advice(details.get(_ADVICE_DETAIL))):
        exception.with_advice(advice)
    return exception


def _read_advice(detail: str | int | None) -> Advice | None:
    try:
        return decode_advice(msgspec.json.decode(detail)) if isinstance(detail, str) else None
    except UNREADABLE:
        return None  # The error's message has the steps too.


class Calls:
    """Tracks a caller's open calls: it assigns their ids and matches the answers to them."""

    def __init__(self) -> None:
        self._next_id = 1
        #: Whether each open call is a stream, by its id.
        self._open: dict[int, bool] = {}

    def begin(self, method: str, payload: bytes, *, is_stream: bool) -> Call:
        """Open a call and return its message.  Raises InvalidArgumentError for too long a payload."""
        check_payload(payload)
        call = Call(id=self._next_id, method=method, payload=payload, is_stream=is_stream)
        self._open[call.id] = is_stream
        self._next_id += 1
        return call

    def cancel(self, call_id: int) -> Cancel | None:
        """Forget a call, and return the Cancel to send, or None if the call has already ended."""
        if call_id not in self._open:
            return None
        del self._open[call_id]
        return Cancel(id=call_id)

    def answered(self, answer: Answer) -> bool:
        """Whether `answer` belongs to an open call, which it ends unless it is an item.

        Raises WireError if the answer is of the wrong kind, such as a Reply to a stream.
        """
        is_stream = self._open.get(answer.id)
        if is_stream is None:
            return False
        if isinstance(answer, Reply) and is_stream:
            raise WireError(f"a stream was answered with a reply: call {answer.id}")
        if isinstance(answer, Item | End) and not is_stream:
            raise WireError(f"a call was answered with a stream: call {answer.id}")
        if not isinstance(answer, Item):
            del self._open[answer.id]
        return True

    def check(self) -> None:
        """Assert the invariant."""
        assert all(0 < call_id < self._next_id for call_id in self._open)


class Reading:
    """The caller's flow control for a stream: counts bytes read and not yet returned as credit."""

    def __init__(self, call_id: int) -> None:
        self._call_id = call_id
        self._taken_bytes = 0

    def taken(self, size_bytes: int) -> Credit | None:
        """Count an item that was read, and return a Credit to send after each quarter of a window."""
        self._taken_bytes += max(size_bytes, 1)
        if self._taken_bytes < STREAM_WINDOW_BYTES // 4:
            return None
        credit = self._taken_bytes
        self._taken_bytes = 0
        return Credit(id=self._call_id, size_bytes=credit)


class Window:
    """How far one stream may be ahead of its reader, at the answering end."""

    def __init__(self) -> None:
        #: The bytes that may still be sent.  The item that uses them up may be of any size.
        self.credit_bytes = STREAM_WINDOW_BYTES

    @property
    def is_open(self) -> bool:
        """Whether the next item may be sent."""
        return self.credit_bytes > 0

    def sent(self, size_bytes: int) -> None:
        """Count an item that was sent.  An empty one counts too, because it costs the reader memory."""
        self.credit_bytes -= max(size_bytes, 1)

    def granted(self, size_bytes: int) -> None:
        """Add credit from the reader, up to one full window."""
        self.credit_bytes = min(self.credit_bytes + size_bytes, STREAM_WINDOW_BYTES)
