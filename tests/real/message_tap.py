"""Notes the messages that a recorded version's daemons receive, and what they decode them to.

`install` puts this module into an unpacked package, so it imports nothing from the project.  It
wraps the package's decoders and changes no byte.  A message is noted only if it has a field or a
variant that no earlier one of its kind had.
"""

import base64
import json
import lzma
import shutil
import types
import typing
from collections import deque
from collections.abc import Iterator, Mapping
from enum import Enum
from pathlib import Path
from typing import Any

import msgspec

#: The modules of the package that are tapped, and the function of this one that does it.
_TAPS = {
    "net/frames": "tap_frames",
    "net/rpc": "tap_rpc",
    "wire/packed": "tap_payloads",
    "gossip/wire": "tap_gossip",
    "raft/messages": "tap_decode",
    "store/entry": "tap_decode",
}
#: Beside the package.  All daemons append to it.
_NOTES = "messages.jsonl"
#: The latest frames and payloads, each with the call that it belongs to.
_received: deque[tuple[bytes, str]] = deque(maxlen=1000)
_seen: set[tuple[str, str]] = set()


def install(code: Path) -> None:
    """Tap the package in this folder."""
    shutil.copy(__file__, code / "swarmd/message_tap.py")
    for module, tap in _TAPS.items():
        with (code / f"swarmd/{module}.py").open("a") as source:
            source.write(f"\nfrom swarmd.message_tap import {tap}\n{tap}(globals())\n")


def forget(code: Path) -> None:
    """Drop what was noted so far."""
    (code / _NOTES).write_text("")


def save(code: Path, file: Path) -> None:
    """Write what all daemons have noted, as a compressed JSON list."""
    seen: set[tuple[str, str]] = set()
    notes = map(json.loads, (code / _NOTES).read_text().splitlines())
    messages = [message for message, shape in notes if _is_new(message, shape, seen)]
    file.write_bytes(lzma.compress(json.dumps(messages, indent=1).encode()))


def describe(value: object) -> Any:
    """Return a decoded value as JSON, with the defaults that its encoding leaves out."""
    if (fields := _list_fields(value)) is not None:
        return {key: describe(item) for key, item in fields.items()}
    if isinstance(value, Mapping):
        return sorted(([describe(key), describe(value[key])] for key in value), key=_first_key)
    if isinstance(value, set | frozenset):
        return sorted(map(describe, value), key=json.dumps)
    if isinstance(value, list | tuple):
        return list(map(describe, value))
    if isinstance(value, bytes | msgspec.Raw):
        return base64.b64encode(bytes(value)).decode()
    return msgspec.to_builtins(value)


def _first_key(pair: list[Any]) -> str:
    return json.dumps(pair[0])


def _list_fields(value: Any) -> dict[str, object] | None:
    """Return a record's fields by what names them on the wire: their keys, or their positions."""
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return {str(position): item for position, item in enumerate(value)}
    if not isinstance(value, msgspec.Struct):
        return None
    config = value.__struct_config__
    items = msgspec.structs.astuple(value)
    keys = map(str, range(len(items))) if config.array_like else value.__struct_encode_fields__
    return {"(tag)": config.tag, **dict(zip(keys, items, strict=True))}


def _list_paths(value: object, path: str = "") -> Iterator[str]:
    """Yield the path of each field that is not empty, and of each variant."""
    if (fields := _list_fields(value)) is not None:
        path = f"{path}{type(value).__name__}"
        for key, item in fields.items():
            yield from _list_paths(item, f"{path}.{key}/")
    elif isinstance(value, Mapping | set | frozenset | list | tuple):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _list_paths(item, f"{path}[]")
    elif isinstance(value, msgspec.Raw):
        yield from _list_paths(msgspec.msgpack.decode(value), f"{path}raw")
    if isinstance(value, Enum):
        yield f"{path}{value.value}"
    elif value:
        yield path


def _is_new(message: Mapping[str, Any], shape: list[str], seen: set[tuple[str, str]]) -> bool:
    kind = f"{message['decoder']} {message['type']} {message['call']}"
    paths = {(kind, path) for path in ("(any)", *shape)}
    is_new = not paths <= seen
    seen.update(paths)
    return is_new


def _name_type(kind: Any) -> Any:
    """Return `module:name`, or for a generic type a list of its origin and its arguments."""
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if origin is typing.Annotated:
        return _name_type(arguments[0])
    if origin in (typing.Union, types.UnionType):
        return ["typing:Union", *map(_name_type, arguments)]
    if origin:
        return list(map(_name_type, (origin, *arguments)))
    if kind is ...:
        return "builtins:Ellipsis"
    return "types:NoneType" if kind is types.NoneType else f"{kind.__module__}:{kind.__qualname__}"


def _note(decoder: Any, data: bytes, value: object, kind: Any = None, call: str = "") -> None:
    message = {"decoder": _name_type(decoder), "type": kind and _name_type(kind), "call": call}
    shape = sorted(set(_list_paths(value)))
    if _is_new(message, shape, _seen):
        message |= {"bytes": describe(bytes(data)), "value": describe(value)}
        with (Path(__file__).parents[1] / _NOTES).open("ab", buffering=0) as notes:
            notes.write(f"{json.dumps([message, shape])}\n".encode())


def _tap(names: dict[str, Any], name: str) -> None:
    """Note all that the module's function of this name decodes."""
    decode = names[name]

    def tapped(data: bytes) -> Any:
        value = decode(data)
        _note(decode, data, value)
        return value

    names[name] = tapped


def tap_decode(names: dict[str, Any]) -> None:
    _tap(names, "decode")


def tap_gossip(names: dict[str, Any]) -> None:
    _tap(names, "unpack")


def tap_frames(names: dict[str, Any]) -> None:
    feed = names["FrameDecoder"].feed

    def tapped_feed(decoder: object, data: bytes) -> list[bytes]:
        frames = feed(decoder, data)
        _received.extend((frame, "a connection's frame") for frame in frames)
        return frames

    names["FrameDecoder"].feed = tapped_feed


def tap_rpc(names: dict[str, Any]) -> None:
    _tap(names, "decode_question")
    _tap(names, "decode_answer")
    decode_question = names["decode_question"]
    begin = names["Calls"].begin
    answered = names["Calls"].answered

    def tapped_decode(frame: bytes) -> Any:
        question = decode_question(frame)
        if isinstance(question, names["Call"]):
            _received.append((question.payload, f"{question.method} request"))
        return question

    def tapped_begin(calls: Any, method: str, payload: bytes, *, is_stream: bool) -> Any:
        call = begin(calls, method, payload, is_stream=is_stream)
        vars(calls).setdefault("methods", {})[call.id] = method
        return call

    def tapped_answered(calls: Any, answer: Any) -> bool:
        if isinstance(answer, names["Reply"] | names["Item"]):
            _received.append((answer.payload, f"{calls.methods[answer.id]} answer"))
        return answered(calls, answer)

    names["decode_question"] = tapped_decode
    names["Calls"].begin = tapped_begin
    names["Calls"].answered = tapped_answered


def tap_payloads(names: dict[str, Any]) -> None:
    unpack = names["unpack"]

    def tapped_unpack(data: bytes, type_: Any) -> Any:
        value = unpack(data, type_)
        if call := _find_call(bytes(data)):
            _note(unpack, data, value, type_, call)
        return value

    names["unpack"] = tapped_unpack


def _find_call(data: bytes) -> str:
    """Return the call that has brought these bytes, or "" if they are from the disk."""
    latest = list(_received)[::-1]
    whole = (call for received, call in latest if data == received)
    # An empty value is one byte, which any frame may have by chance.
    around = (call for received, call in latest if len(data) > 1 and data in received)
    return next(whole, "") or next(around, "")
