"""The base class of `Tables`, which copies a table that other views share before changing it."""

from collections.abc import MutableMapping

from swarmd.lib.layered import fork
from swarmd.store.view import View

#: A shared table is usually not copied whole, but gets a layer of changes on top (`lib.layered`).
#: These tables are the exceptions.  Deleted records stay in memory below a layer, and they may hold
#: secrets.  And the scheduler reads `_nodes` for every task, which a layer would slow down.
_COPIED_WHOLE = frozenset(
    (
        "_secrets",
        "_configs",
        "_revisions",
        "_plans",
        "_certificates",
        "_stack_objects",
        "_logins",
        "_receivers",
        "_nodes",
    )
)


class CopyOnWrite(View):
    """A view whose tables and indexes can be changed without changing any other view."""

    def __init__(self, *, is_fork: bool = False) -> None:
        super().__init__()
        #: attributes that no other view has; any other table is copied before it is changed
        self._unshared = set[str]() if is_fork else set(vars(self))
        #: (id of a two-level table, key) for each inner mapping that no other view has, so that it
        #: may be changed in place
        self._unshared_inner: set[tuple[int, object]] = set()

    def _mark_shared(self) -> None:
        self._unshared = set()
        self._unshared_inner = set()

    def _unshare(self, *names: str) -> None:
        """Copy those of the named tables that are shared, so that they can be changed."""
        for name in names:
            if name not in self._unshared:
                table = getattr(self, name)
                setattr(self, name, table.copy() if name in _COPIED_WHOLE else fork(table))
                self._unshared.add(name)

    def _unshare_inner[K, B, V](self, table: MutableMapping[K, dict[B, V]], key: K) -> dict[B, V]:
        """Return the inner mapping of `key`, copying it first if it may be shared."""
        inner_key = (id(table), key)
        if inner_key not in self._unshared_inner:
            table[key] = table.get(key, {}).copy()
            self._unshared_inner.add(inner_key)
        return table[key]

    def _remove_inner[K, B, V](self, table: MutableMapping[K, dict[B, V]], key: K, item: B) -> None:
        """Remove `item` from the inner mapping of `key`, and drop that mapping if it is empty."""
        inner = self._unshare_inner(table, key)
        inner.pop(item, None)
        if not inner:
            self._drop_inner(table, key)

    def _drop_inner[K, B, V](self, table: MutableMapping[K, dict[B, V]], key: K) -> None:
        del table[key]
        self._unshared_inner.discard((id(table), key))

    def _reindex[Key: str | tuple[str, int] | tuple[str, str], B](
        self, index: MutableMapping[Key, dict[B, None]], item: B, old: set[Key], new: set[Key]
    ) -> None:
        """Move an item from the `old` keys of an index to the `new` ones."""
        for key in sorted(old ^ new):
            if key in new:
                self._unshare_inner(index, key)[item] = None
            else:
                self._remove_inner(index, key, item)
