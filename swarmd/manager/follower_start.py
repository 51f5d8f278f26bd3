"""Loads and runs `following` once a service asks for it."""

import contextlib
from collections.abc import Callable, Iterator, Sequence

from swarmd.model.ids import NodeID
from swarmd.model.settings import FOLLOW_IMAGE
from swarmd.ports.bundle import Ports
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.store import Store
from swarmd.store.view import Contact


class LazyFollower:
    """Stands in for the `ImageFollower` of one leadership term."""

    def __init__(self, store: Store, ports: Ports, is_silent: Callable[[NodeID], bool]) -> None:
        self._store, self._ports, self._contact = store, ports, Contact(store.now(), is_silent)
        self.is_needed = False

    @contextlib.contextmanager
    def watching(self, on_need: Callable[[], None]) -> Iterator[None]:
        """Within the context, call `on_need` when the first service follows its tag."""

        def on_change(touched: Sequence[Touched] | None) -> None:
            view = self._store.glance()
            changed = [item.id for item in touched or () if item.kind is Kind.SERVICE]
            for service in map(view.service, view.services() if touched is None else changed):
                if self.is_needed or service is None:
                    continue
                if service.following or view.spec(service).labels.get(FOLLOW_IMAGE):
                    self.is_needed = True
                    on_need()

        unwatch = self._store.watch(on_change)
        try:
            on_change(None)
            yield
        finally:
            unwatch()

    async def run(self) -> None:
        """Run until cancelled."""
        from swarmd.manager.following.loop import ImageFollower  # noqa: PLC0415 - saves memory

        await ImageFollower(self._store, self._ports, self._contact).run()
