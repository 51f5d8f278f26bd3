"""The leader's loop that enforces the swarm's encryption, once all nodes have switched to it."""

from swarmd.lib.bell import Bell
from swarmd.model.ids import RequestID
from swarmd.store.encryption import enforce_encryption
from swarmd.store.entry import Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store

PRINCIPAL = "encryption"


async def complete_switches(store: Store) -> None:
    """Run until cancelled.  Raises SwarmError if a write fails."""
    wakeup = Bell()
    write = Write(
        request_id=RequestID(""),
        principal=PRINCIPAL,
        decide=lambda view, _now: enforce_encryption(view),
    )
    with store.ringing(Kind.CLUSTER, wakeup.ring), store.ringing(Kind.NODE, wakeup.ring):
        while True:
            if enforce_encryption(store.glance()):
                await store.write(write)
            await wakeup.wait(None)
