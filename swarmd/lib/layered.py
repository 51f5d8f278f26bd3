"""Copies and compares large dicts and sets, at a cost that depends on the number of changes.

A copy (`Layered`) shares the original dict as its read-only *base*, and records the keys that it
sets and deletes in small *layers* on top.  A *table* is either a plain dict or such a copy.
"""

import operator
from collections.abc import (
    ItemsView,
    Iterable,
    Iterator,
    Mapping,
    MutableMapping,
    Set,
    ValuesView,
)
from itertools import chain, compress, filterfalse, repeat
from typing import Any

#: Up to this size, copying a dict costs less than reading through a layer.
PLAIN_SIZE = 2048
#: Up to this many changes, a copy never merges them into a new base.
LAYER_SIZE = 256
#: Up to this size, `edited` makes a plain copy, which `changed_keys` reads whole.
COMPARED_SIZE = 32
_ABSENT = object()


def fork[K, V](table: MutableMapping[K, V]) -> MutableMapping[K, V]:
    """Return a writable copy of a table that nobody writes to any more.

    It keeps a dict's order.
    """
    if isinstance(table, dict):
        return table.copy() if len(table) <= PLAIN_SIZE else Layered(table)
    assert isinstance(table, Layered)
    return table.copy()


def edited[K, V](table: Mapping[K, V], gone: Iterable[K], come: Mapping[K, V]) -> Mapping[K, V]:
    """Return a copy of the table, with the keys in `gone` removed and the items in `come` then set.

    If that changes nothing, the table itself is returned.  Nobody may write to `table` any more.
    """
    deleted = [key for key in gone if key in table and key not in come]
    changed = {
        key: value for key, value in come.items() if _differs(table.get(key, _ABSENT), value)
    }
    if not (deleted or changed):
        return table
    if isinstance(table, Layered):
        copy = table.copy()
    elif isinstance(table, dict) and len(table) > COMPARED_SIZE:
        copy = Layered(table)
    else:
        copy = dict(table)
    for key in deleted:
        copy.pop(key, None)
    copy.update(changed)
    return copy


def changed_keys[K, V](before: Mapping[K, V], after: Mapping[K, V]) -> list[K]:
    """Return the keys that only one table has, or whose values differ.

    This is fast if one table is an `edited` copy of the other.
    """
    if before is after:
        return []
    old_base, *old_layers = _layers(before)
    new_base, *new_layers = _layers(after)
    # Tables with the same base can differ only in their layers.  Others must be compared whole.
    if old_base is not new_base:
        old_layers = [_plain(before)]
        new_layers = [_plain(after)]
    candidates = dict.fromkeys(
        chain.from_iterable(map(_not_identical, old_layers, new_layers, strict=True))
    )
    return [
        key for key in candidates if _differs(before.get(key, _ABSENT), after.get(key, _ABSENT))
    ]


def _differs(first: object, other: object) -> bool:
    return first is not other and first != other


def _not_identical[K](old: Mapping[K, object], new: Mapping[K, object]) -> Iterator[K]:
    """Return the keys whose value in `new` is another object, and then the keys that `new` lacks."""
    # This is written with iterators that run in C, because a Python loop would be slower.
    old_values = map(old.get, new, repeat(_ABSENT))
    is_replaced = map(operator.is_not, old_values, new.values(), strict=True)
    replaced_keys = compress(new, is_replaced)
    removed_keys = filterfalse(new.__contains__, old)
    return chain(replaced_keys, removed_keys)


def _layers[K, V](table: Mapping[K, V]) -> tuple[Mapping[K, object], ...]:
    return table.layers if isinstance(table, Layered) else (table, {}, {})


def _plain[K, V](table: Mapping[K, V]) -> Mapping[K, V]:
    return table.merged() if isinstance(table, Layered) else table


class Layered[K, V](MutableMapping[K, V]):  # noqa: PLW1641 - like a dict, it has no hash
    """Changes on top of a shared dict, which is never written."""

    def __init__(self, base: dict[K, V]) -> None:
        self._base = base
        self._size = len(base)
        #: The deleted keys of the base.  A key that is set again stays in here, so that a merge
        #: moves it to the end, as a dict would.
        self._deleted: dict[K, None] = {}
        self._changed: dict[K, V] = {}
        #: How many changes were copied since the last merge, by this table and those that it was
        #: copied from.
        self._copied = 0

    @property
    def layers(self) -> tuple[Mapping[K, object], ...]:
        """The shared dict, the keys that were set since, and those that were deleted."""
        return self._base, self._changed, self._deleted

    def copy(self) -> MutableMapping[K, V]:
        """Return an independent copy.

        The changes are merged into a new base once copying them has cost as much as a merge does.
        """
        changes = len(self._changed) + len(self._deleted)
        self._copied += changes
        if changes > LAYER_SIZE and self._copied > len(self._base):
            return fork(self.merged())
        other = Layered(self._base)
        other._size = self._size
        other._copied = self._copied
        other._deleted = self._deleted.copy()
        other._changed = self._changed.copy()
        return other

    def merged(self) -> dict[K, V]:
        """Return the content as one dict, which becomes the base.  Do not write to it."""
        if self._changed or self._deleted:
            base = self._base.copy()
            for key in self._deleted:
                del base[key]
            base.update(self._changed)
            self._base = base
            self._deleted = {}
            self._changed = {}
            self._copied = 0
        return self._base

    def get(self, key: K, default: Any = None) -> Any:
        """As `dict.get`."""
        if key in self._changed:
            return self._changed[key]
        return default if key in self._deleted else self._base.get(key, default)

    def values(self) -> ValuesView[V]:
        """As `dict.values`.  The view costs nothing until it is iterated."""
        return _Values(self)

    def items(self) -> ItemsView[K, V]:
        """Return the current items."""
        return self.merged().items()

    def __getitem__(self, key: K) -> V:
        if key in self._changed or key in self._deleted:
            return self._changed[key]  # This raises KeyError for a deleted key.
        return self._base[key]

    def __contains__(self, key: object) -> bool:
        return key in self._changed or (key in self._base and key not in self._deleted)

    def __setitem__(self, key: K, value: V) -> None:
        if key not in self:
            self._size += 1
        self._changed[key] = value

    def __delitem__(self, key: K) -> None:
        if key not in self:
            raise KeyError(key)
        self._size -= 1
        self._changed.pop(key, None)
        if key in self._base:
            self._deleted[key] = None

    def __iter__(self) -> Iterator[K]:
        return iter(self.merged())

    def __len__(self) -> int:
        return self._size

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Mapping) and len(other) == len(self) and not changed_keys(self, other)
        )


class _Values[V](ValuesView[V]):
    _mapping: Layered[Any, V]

    def __iter__(self) -> Iterator[V]:
        return iter(self._mapping.merged().values())


class Members[K](Set[K]):  # noqa: PLW1641 - a hash would read all members
    """An immutable set that keeps its order.  Copying it, and comparing its copies, is cheap."""

    __slots__ = ("_table",)

    def __init__(self, members: Iterable[K] = ()) -> None:
        self._table: Mapping[K, None] = dict.fromkeys(members)

    def edited(self, gone: Iterable[K], come: Iterable[K]) -> Members[K]:
        """Return a copy with `gone` removed and `come` added, or this set if nothing changes."""
        table = edited(self._table, gone, dict.fromkeys(come))
        if table is self._table:
            return self
        copy: Members[K] = Members()
        copy._table = table
        return copy

    def __sub__(self, other: Set[Any]) -> Members[K]:
        is_small = isinstance(self._table, dict) and len(self._table) <= COMPARED_SIZE
        if isinstance(other, Members) and not is_small:
            return Members(filter(self.__contains__, changed_keys(other._table, self._table)))
        return Members(filterfalse(other.__contains__, self))

    def __eq__(self, other: object) -> bool:
        return self._table == other._table if isinstance(other, Members) else super().__eq__(other)

    def __contains__(self, key: object) -> bool:
        return key in self._table

    def __iter__(self) -> Iterator[K]:
        return iter(self._table)

    def __len__(self) -> int:
        return len(self._table)

    def __repr__(self) -> str:
        return f"Members({list(self)})"
