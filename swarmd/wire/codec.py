"""Converts Docker's JSON to records and back, for all kinds of objects.

Decoding follows Go: null and absent mean the zero value, names are case-insensitive, unknown fields
are ignored.  Invalid values, such as an unknown role, get Docker's error message.  Encoding fills
in the defaults that Docker shows and records omit.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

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

R = TypeVar("R", bound=msgspec.Struct)

#: What Docker says of a word that is none of an enumeration's.
_REFUSALS: Mapping[type[Enum], str] = {
    Role: 'invalid Role: "{}"',
    Availability: 'invalid Availability: "{}"',
    RestartCondition: 'invalid RestartCondition: "{}"',
    FailureAction: "unrecognized update failure action {}",
    UpdateOrder: "unrecognized update order {}",
}
#: Enumerations whose words Docker takes in any case.
_ANY_CASE = frozenset({Role, Availability})

#: Fields that are written although they have their default.
_ALWAYS: Mapping[type[msgspec.Struct], frozenset[str]] = {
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
#: Fields that are the cluster's own: no client writes or reads them.
_OURS: Mapping[type[msgspec.Struct], frozenset[str]] = {
    NetworkAttachmentConfig: frozenset({"node_local", "is_encrypted"}),
    ServiceSpec: frozenset({"reads_traefik", "docker_socket"}),
}
#: Types that `to_docker` leaves as they are.
_PLAIN = frozenset({str, int, bool, dict})
#: int64 and uint64
_NUMBERS = (-(2**63), 2**64 - 1)
#: Fields that are written as null although they have no value.
_NULLED: Mapping[type[msgspec.Struct], frozenset[str]] = {
    Privileges: frozenset({"credential_spec", "selinux_context"}),
}


def parse(body: bytes) -> Any:
    """JSON as Python's own types.

    Raises msgspec.DecodeError, also for numbers that Go's types and the log's entries do not hold.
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
        elif kind is int and not _NUMBERS[0] <= part <= _NUMBERS[1]:
            raise msgspec.DecodeError("a number does not fit into 64 bits")


def decode(body: bytes, kind: type[R]) -> R:
    """A record out of a request's body.

    Raises msgspec.DecodeError for what is not such JSON, BadRequestError for an unknown word.
    """
    return convert(parse(body), kind)


def convert(value: Any, kind: type[R]) -> R:
    """A record out of Python's own types; raises as `decode` does."""
    return msgspec.convert(canonical(value, kind), kind)


def canonical(value: Any, kind: type[msgspec.Struct]) -> Any:
    """`value` with keys spelled as in the record `kind`, and Go's zero values for missing ones."""
    return _shape(kind).read(value)


def unknown_keys(value: Any, kind: type[msgspec.Struct], path: str = "") -> Iterator[str]:
    """The paths of the keys with a value that `decode` would ignore."""
    fields = _types_by_key(kind)
    if not isinstance(value, dict):
        return
    for key, part in value.items():
        below = f"{path}.{key}".removeprefix(".")
        if key.lower() not in fields:
            yield from [below] if part else ()
        elif inner := fields[key.lower()]:
            items = part if isinstance(part, list) else [part]
            for item in items:
                yield from unknown_keys(item, inner, below)


@lru_cache(maxsize=256)
def _types_by_key(kind: type[msgspec.Struct]) -> Mapping[str, type[msgspec.Struct] | None]:
    """Lower-case key → the record that it holds, alone or in a list; None for anything else."""
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    found = {}
    for field in described.fields:
        inner = _bare(field.type)
        inner = inner.item_type if isinstance(inner, inspect.VarTupleType) else inner
        found[field.encode_name.lower()] = (
            inner.cls if isinstance(inner, inspect.StructType) else None
        )
    return found


def to_docker(value: Any) -> Any:
    """Convert records, also nested ones, to values that msgspec encodes as Docker's JSON."""
    if isinstance(value, msgspec.Struct):
        fields = zip(msgspec.structs.astuple(value), _written(type(value)), strict=True)
        return {
            name: part if type(part) in _PLAIN else to_docker(part)
            for part, (name, omitted) in fields
            if name and part not in omitted
        }
    if isinstance(value, tuple):
        return [to_docker(part) for part in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)  # as Go writes it
    return value


def encoded(value: Any) -> msgspec.Raw:
    """A record as a piece of JSON, to be put into others without being encoded again."""
    return msgspec.Raw(msgspec.json.encode(to_docker(value)))


# ---- paths: where Docker's versions, or this one's limits, know less than the JSON says


def at_path(value: Any, path: str) -> list[tuple[dict[str, Any], str]]:
    """Every (object, key) that `path` leads to: "TaskTemplate.ContainerSpec.Mounts[].Type".

    Keys match in any case, and are returned in the spelling and order of the JSON.
    """
    holders = [value]
    found: list[tuple[dict[str, Any], str]] = []
    for step in path.lower().split("."):
        name = step.removesuffix("[]")
        found = []
        below = []
        for holder in holders:
            # Values of a wrong type are left for the record's decoder to refuse.
            if not isinstance(holder, dict):
                continue
            for key in holder:
                if key.lower() == name and (part := holder[key]) is not None:
                    found.append((holder, key))
                    if name == step:
                        below.append(part)
                    elif isinstance(part, list):
                        below += part
        holders = below
    return found


# ---- reading


class _Shape(NamedTuple):
    """How one type is read: `read` makes a value canonical, `zero` is Go's zero value."""

    read: Callable[[Any], Any]
    zero: Any


class _Field(NamedTuple):
    name: str
    shape: _Shape
    is_required: bool
    is_enum: bool


def _as_it_is(value: Any) -> Any:
    return value


_ZEROS: Mapping[type[inspect.Type], Any] = {
    inspect.StrType: "",
    inspect.FloatType: 0.0,
    inspect.BoolType: False,
    inspect.IntType: 0,
}


@lru_cache(maxsize=256)
def _shape(kind: type[msgspec.Struct]) -> _Shape:
    """The shape of a record; made once."""
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = {}
    for field in described.fields:
        if field.name in _OURS.get(kind, ()):
            continue
        inner = _bare(field.type)
        item = _Field(
            field.encode_name, _shape_of(inner), field.required, isinstance(inner, inspect.EnumType)
        )
        fields[field.encode_name] = item
        fields.setdefault(field.encode_name.lower(), item)
    required = tuple({f.name: f for f in fields.values() if f.is_required}.values())

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        out: dict[str, Any] = {}
        for key, part in value.items():
            field = fields.get(key) or fields.get(key.lower())
            # Go leaves what is null at its zero value; for a word that is "", the default.
            if field is not None and part is not None and not (field.is_enum and part == ""):
                out[field.name] = field.shape.read(part)
        for field in required:
            if field.name not in out:
                out[field.name] = field.shape.read(field.shape.zero)
        return out

    return _Shape(read, {})


def _bare(described: inspect.Type) -> inspect.Type:
    """The type of a field that may be None."""
    if isinstance(described, inspect.UnionType):
        inner = [t for t in described.types if not isinstance(t, inspect.NoneType)]
        return inner[0] if len(inner) == 1 else described
    return described


def _shape_of(described: inspect.Type) -> _Shape:
    match described:
        case inspect.StructType(cls=kind):
            return _shape(kind)
        case inspect.VarTupleType(item_type=item):
            return _list_of(_shape_of(_bare(item)))
        case inspect.DictType():
            return _Shape(_read_labels, {})
        case inspect.EnumType(cls=words):
            return _words(words)
        case _:
            return _Shape(_as_it_is, _ZEROS[type(described)])


def _list_of(item: _Shape) -> _Shape:
    def read(value: Any) -> Any:
        if not isinstance(value, list):
            return value
        return [item.read(item.zero if part is None else part) for part in value]

    return _Shape(read, [])


def _read_labels(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    return {key: "" if part is None else part for key, part in value.items()}


def _words(kind: type[Enum]) -> _Shape:
    known = frozenset(member.value for member in kind)

    def read(value: Any) -> Any:
        if isinstance(value, str):
            word = value.lower() if kind in _ANY_CASE else value
            if word not in known:
                raise BadRequestError(_REFUSALS[kind].format(value))
            return word
        return value

    return _Shape(read, "")


@lru_cache(maxsize=256)
def _written(kind: type[msgspec.Struct]) -> tuple[tuple[str, tuple[Any, ...]], ...]:
    """For each field: Docker's name, empty if it has none, and the values that are left out."""
    return tuple(
        (
            "" if field.name in _OURS.get(kind, ()) else field.encode_name,
            (() if field.name in _ALWAYS.get(kind, ()) else (_default(field),))
            + (() if field.name in _NULLED.get(kind, ()) else (None,)),
        )
        for field in msgspec.structs.fields(kind)
    )


def _default(field: msgspec.structs.FieldInfo) -> Any:
    if field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    return field.default
