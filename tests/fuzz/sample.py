"""A good value of any type that msgspec decodes, with something in every part of it."""

import re
from typing import Any

import msgspec
from msgspec import inspect

_PLAIN = {
    inspect.NoneType: None,
    inspect.BoolType: True,
    inspect.IntType: 1,
    inspect.FloatType: 0.5,
    inspect.StrType: "a",
    inspect.BytesType: b"a",
    inspect.RawType: None,
    inspect.AnyType: "any",
}

#: For fields that have a pattern.
_TEXTS = ("a", "1/udp")

#: Records that hold records of their own kind end there.
_DEEPEST = 6


def sample(kind: Any) -> Any:
    """As plain lists, dictionaries and scalars, which is what an encoder takes."""
    return _of(inspect.type_info(kind), 0)


def _of(node: Any, depth: int) -> Any:
    made: Any = _PLAIN.get(type(node), "a")
    match node:
        case inspect.StrType(pattern=str(pattern)):
            made = next(text for text in _TEXTS if re.search(pattern, text))
        case inspect.StructType():
            made = _struct(node, depth + 1)
        case inspect.ListType() | inspect.VarTupleType() | inspect.FrozenSetType():
            made = [] if depth > _DEEPEST else [_of(node.item_type, depth)]
        case inspect.TupleType():
            made = [_of(item, depth) for item in node.item_types]
        case inspect.DictType():
            made = {_of(node.key_type, depth): _of(node.value_type, depth)}
        case inspect.EnumType():
            made = next(iter(node.cls)).value
        case inspect.UnionType():
            made = _of(node.types[0], depth)
    return made


def _struct(node: inspect.StructType, depth: int) -> Any:
    fields = {field.encode_name: _of(field.type, depth) for field in node.fields}
    tag = {} if node.tag is None else {node.tag_field: node.tag}
    return [*tag.values(), *fields.values()] if node.array_like else {**tag, **fields}


def packed_sample(kind: Any) -> bytes:
    """Of a type that is sent as msgpack; it can be read."""
    data = msgspec.msgpack.encode(sample(kind))
    msgspec.msgpack.decode(data, type=kind)
    return data
