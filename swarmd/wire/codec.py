"""Converts Docker's JSON to records and back, for all kinds of objects.

Decoding follows Go: null and absent mean the zero value, names are case-insensitive, unknown fields
are ignored.  Invalid values, such as an unknown role, get Docker's error message.  Encoding fills
in the defaults that Docker shows and records omit.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from swarmd.errors import BadRequestError
from swarmd.model.cluster import (
    CAConfig,
    ClusterSpec,
    DispatcherSettings,
    EncryptionConfig,
    Orchestration,
    RaftSettings,
)
from swarmd.model.node import Availability, Role
from swarmd.model.spec import (
    FailureAction,
    FileTarget,
    Mount,
    NetworkAttachmentConfig,
    Privileges,
    RestartCondition,
    RestartPolicy,
    ServiceSpec,
    UpdateConfig,
    UpdateOrder,
)

#: Docker's error message for an unknown value of each enumeration.
_UNKNOWN_VALUE_ERRORS: Mapping[type[Enum], str] = {
    Role: 'invalid Role: "{}"',
    Availability: 'invalid Availability: "{}"',
    RestartCondition: 'invalid RestartCondition: "{}"',
    FailureAction: "unrecognized update failure action {}",
    UpdateOrder: "unrecognized update order {}",
}
#: Enumerations whose values Docker accepts in any case.
_ANY_CASE = frozenset({Role, Availability})

#: Fields that are written although they have their default.
_ALWAYS_WRITTEN: Mapping[type[msgspec.Struct], frozenset[str]] = {
    UpdateConfig: frozenset({"failure_action", "order"}),
    RestartPolicy: frozenset({"condition"}),
    Mount: frozenset({"type"}),
    Privileges: frozenset({"credential_spec", "selinux_context", "no_new_privileges"}),
    FileTarget: frozenset({"uid", "gid", "mode"}),
    ClusterSpec: frozenset(ClusterSpec.__struct_fields__),
    Orchestration: frozenset(Orchestration.__struct_fields__),
    RaftSettings: frozenset(RaftSettings.__struct_fields__),
    DispatcherSettings: frozenset(DispatcherSettings.__struct_fields__),
    CAConfig: frozenset({"node_cert_expiry"}),
    EncryptionConfig: frozenset(EncryptionConfig.__struct_fields__),
}
#: Fields that are internal to the cluster.  No client writes or reads them.
_INTERNAL_FIELDS: Mapping[type[msgspec.Struct], frozenset[str]] = {
    NetworkAttachmentConfig: frozenset({"node_local", "is_encrypted"}),
    ServiceSpec: frozenset({"reads_traefik", "docker_socket"}),
}
#: Types that `to_docker` leaves as they are.
_UNCONVERTED_TYPES = frozenset({str, int, bool, dict})
#: The smallest int64 and the largest uint64.
_MIN_INTEGER = -(2**63)
_MAX_INTEGER = 2**64 - 1
#: Fields that are written as null although they have no value.
_NULLED: Mapping[type[msgspec.Struct], frozenset[str]] = {
    Privileges: frozenset({"credential_spec", "selinux_context"}),
}


def parse(body: bytes) -> Any:
    """Parse JSON into Python's own types.

    Raises msgspec.DecodeError, also for a number that neither Go nor the Raft log can hold.
    """
    try:
        value = msgspec.json.decode(body)
        _check_numbers((value,))
    except RecursionError:
        raise msgspec.DecodeError("JSON is nested too deeply") from None
    except UnicodeError as error:
        raise msgspec.DecodeError(f"JSON is not UTF-8: {error}") from error
    return value


def _check_numbers(values: Iterable[Any]) -> None:
    for part in values:
        if (kind := type(part)) is dict:
            _check_numbers(part.values())
        elif kind is list:
            _check_numbers(part)
        elif kind is int and not _MIN_INTEGER <= part <= _MAX_INTEGER:
            raise msgspec.DecodeError("a number does not fit into 64 bits")


def decode[R: msgspec.Struct](body: bytes, kind: type[R]) -> R:
    """Decode a request's body into a record.

    Raises msgspec.DecodeError if the JSON does not fit, and BadRequestError for an unknown value of
    an enumeration.
    """
    return convert(parse(body), kind)


def convert[R: msgspec.Struct](value: Any, kind: type[R]) -> R:
    """Convert Python's own types into a record.  Raises as `decode` does."""
    return msgspec.convert(canonical(value, kind), kind)


def canonical(value: Any, kind: type[msgspec.Struct]) -> Any:
    """Return `value` with keys spelled as in `kind`, and with Go's zero values for missing ones."""
    return _shape(kind).read(value)


def unknown_keys(value: Any, kind: type[msgspec.Struct], path: str = "") -> Iterator[str]:
    """Yield the path of each key that has a value and that `decode` would ignore."""
    fields = _types_by_key(kind)
    if not isinstance(value, dict):
        return
    for key, part in value.items():
        key_path = f"{path}.{key}".removeprefix(".")
        if key.lower() not in fields:
            if part:
                yield key_path
        elif inner := fields[key.lower()]:
            items = part if isinstance(part, list) else [part]
            for item in items:
                yield from unknown_keys(item, inner, key_path)


@lru_cache(maxsize=256)
def _types_by_key(kind: type[msgspec.Struct]) -> Mapping[str, type[msgspec.Struct] | None]:
    """Map each lower-case key to the record type that it holds, alone or in a list, or to None."""
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    types = {}
    for field in described.fields:
        inner = _strip_optional(field.type)
        inner = inner.item_type if isinstance(inner, inspect.VarTupleType) else inner
        types[field.encode_name.lower()] = (
            inner.cls if isinstance(inner, inspect.StructType) else None
        )
    return types


def to_docker(value: Any) -> Any:
    """Convert records, also nested ones, to values that msgspec encodes as Docker's JSON."""
    if isinstance(value, msgspec.Struct):
        fields = zip(msgspec.structs.astuple(value), _list_written_fields(type(value)), strict=True)
        return {
            name: part if type(part) in _UNCONVERTED_TYPES else to_docker(part)
            for part, (name, omitted) in fields
            if name and part not in omitted
        }
    if isinstance(value, tuple):
        return [to_docker(part) for part in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)  # as Go writes it
    return value


def encoded(value: Any) -> msgspec.Raw:
    """Encode a record as raw JSON, which other documents can include without encoding it again."""
    return msgspec.Raw(msgspec.json.encode(to_docker(value)))


# ---- paths, for fields that an API version or swarmd does not support


def at_path(value: Any, path: str) -> list[tuple[dict[str, Any], str]]:
    """Return every (object, key) at a path such as "TaskTemplate.ContainerSpec.Mounts[].Type".

    Keys match in any case, and are returned in the spelling and order of the JSON.
    """
    holders = [value]
    matches: list[tuple[dict[str, Any], str]] = []
    for step in path.lower().split("."):
        name = step.removesuffix("[]")
        is_list_step = step.endswith("[]")
        matches = []
        children = []
        for holder in holders:
            # Values of a wrong type are left for the record's decoder to refuse.
            if not isinstance(holder, dict):
                continue
            for key in holder:
                if key.lower() == name and (part := holder[key]) is not None:
                    matches.append((holder, key))
                    if not is_list_step:
                        children.append(part)
                    elif isinstance(part, list):
                        children += part
        holders = children
    return matches


# ---- reading


class _Shape(NamedTuple):
    """How one type is read: `read` makes a value canonical, `zero` is Go's zero value."""

    read: Callable[[Any], Any]
    zero: Any


class _Field(NamedTuple):
    name: str
    shape: _Shape
    is_enum: bool


def _read_unchanged(value: Any) -> Any:
    return value


_ZEROS: Mapping[type[inspect.Type], Any] = {
    inspect.StrType: "",
    inspect.FloatType: 0.0,
    inspect.BoolType: False,
    inspect.IntType: 0,
}


@lru_cache(maxsize=256)
def _shape(kind: type[msgspec.Struct]) -> _Shape:
    """Return the shape of a record, which is computed once.

    Like all shapes, it leaves a value of the wrong type as it is, for msgspec to refuse later.
    """
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = {}  # by Docker's spelling, and also by that in lower case
    required = []
    for field in described.fields:
        if field.name in _INTERNAL_FIELDS.get(kind, ()):
            continue
        inner = _strip_optional(field.type)
        is_enum = isinstance(inner, inspect.EnumType)
        item = _Field(field.encode_name, _shape_of_type(inner), is_enum)
        fields[field.encode_name] = item
        fields.setdefault(field.encode_name.lower(), item)
        if field.required:
            required.append(item)

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        canonical_value: dict[str, Any] = {}
        for key, part in value.items():
            field = fields.get(key) or fields.get(key.lower())
            # Go leaves a null field at its zero value.  An empty enumeration also means the
            # default.
            if field is not None and part is not None and not (field.is_enum and part == ""):
                canonical_value[field.name] = field.shape.read(part)
        for field in required:
            if field.name not in canonical_value:
                canonical_value[field.name] = field.shape.read(field.shape.zero)
        return canonical_value

    return _Shape(read, {})


def _strip_optional(described: inspect.Type) -> inspect.Type:
    """Return the type of an optional field without its None."""
    if isinstance(described, inspect.UnionType):
        inner = [member for member in described.types if not isinstance(member, inspect.NoneType)]
        return inner[0] if len(inner) == 1 else described
    return described


def _shape_of_type(described: inspect.Type) -> _Shape:
    match described:
        case inspect.StructType(cls=kind):
            return _shape(kind)
        case inspect.VarTupleType(item_type=item):
            return _list_shape(_shape_of_type(_strip_optional(item)))
        case inspect.DictType():
            return _Shape(_read_labels, {})
        case inspect.EnumType(cls=words):
            return _enum_shape(words)
        case _:
            return _Shape(_read_unchanged, _ZEROS[type(described)])


def _list_shape(item: _Shape) -> _Shape:
    def read(value: Any) -> Any:
        if not isinstance(value, list):
            return value
        return [item.read(item.zero if part is None else part) for part in value]

    return _Shape(read, [])


def _read_labels(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    return {key: "" if part is None else part for key, part in value.items()}


def _enum_shape(kind: type[Enum]) -> _Shape:
    valid_words = frozenset(member.value for member in kind)

    def read(value: Any) -> Any:
        if isinstance(value, str):
            word = value.lower() if kind in _ANY_CASE else value
            if word not in valid_words:
                raise BadRequestError(_UNKNOWN_VALUE_ERRORS[kind].format(value))
            return word
        return value

    return _Shape(read, "")


@lru_cache(maxsize=256)
def _list_written_fields(kind: type[msgspec.Struct]) -> tuple[tuple[str, tuple[Any, ...]], ...]:
    """Return each field's name in Docker's JSON, or "" if it has none, and the values to leave out."""
    written = []
    for field in msgspec.structs.fields(kind):
        name = "" if field.name in _INTERNAL_FIELDS.get(kind, ()) else field.encode_name
        omitted = []
        if field.name not in _ALWAYS_WRITTEN.get(kind, ()):
            omitted.append(_default(field))
        if field.name not in _NULLED.get(kind, ()):
            omitted.append(None)
        written.append((name, tuple(omitted)))
    return tuple(written)


def _default(field: msgspec.structs.FieldInfo) -> Any:
    if field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    return field.default
