"""Counts the traffic of autoscaled services in the containers' network namespaces.

A virtual address is translated in the client's namespace, so the host's counters miss it.  Packets
are counted too, because a proxy may send all its requests through one connection.
"""

import collections
from collections.abc import Callable, Collection, Iterator, Mapping

from swarmd.ingress.balance import family_of, ipv4
from swarmd.ingress.marks import COUNTER_PREFIX, PACKETS_PREFIX, TABLE
from swarmd.linux.firewall.ruleset import Chain, Counter, Part, hook
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane, LocalTask, ServiceNetwork
from swarmd.ports import Clock, Kernel, Seconds

#: The counters are not read again for this time multiplied by the number of containers.  That
#: bounds the share of the CPU that reading them takes.
_CACHE_S_PER_CONTAINER: Seconds = 0.01


#: The match of a rule, and the name of its counter.
Count = tuple[str, str]


def sent_to(vip: str, service_id: ServiceID, part: ServiceNetwork) -> Iterator[Count]:
    """Yield the match and counter name for each count of a container's traffic to a VIP."""
    if part.is_counted:
        sent = f"{family_of(vip).keyword} daddr {vip}"
        yield f"{sent} ct status & confirmed == 0", COUNTER_PREFIX + service_id
        if part.wakes:  # The service scales to zero, and is started again by a client.
            yield sent, PACKETS_PREFIX + service_id


def counting_sent(counts: Collection[Count]) -> list[Part]:
    """Return the chain and the counters for results of `sent_to`."""
    # After connection tracking, and before the address is translated.
    return _counter_parts("count_sent", hook("filter", "output", -150), sorted(counts))


def counting_received(plane: DataPlane, task: LocalTask) -> list[Part]:
    """Return the chain and counter for what a task receives through published ports and routes."""
    ingress = plane.ingress
    ingress_addresses = ipv4(task.addresses.get(ingress.id, ())) if ingress else []
    if not ingress_addresses:
        return []
    if not any(service.wakes for service in plane.services if service.id == task.service_id):
        return []
    # A connection may have been redirected to the main address.
    destination = "ct original ip daddr" if task.main_address else "ip daddr"
    match = f'iifname != "lo" {destination} {ingress_addresses[0]} ct direction original'
    counts = [(match, PACKETS_PREFIX + task.service_id)]
    return _counter_parts("count_received", hook("filter", "input", 1), counts)


def _counter_parts(chain: str, chain_hook: str, counts: Collection[Count]) -> list[Part]:
    """Return a chain with a rule for each count, and the counters; nothing without counts."""
    rules = tuple(f'{match} counter name "{name}"' for match, name in counts)
    if not counts:
        return []
    return [Chain(chain, rules, chain_hook), *(Counter(name) for _, name in counts)]


class ContainerCounts:
    """Sums the counters of this node's containers; a total does not fall when a container ends."""

    def __init__(self, kernel: Kernel, clock: Clock, pids: Callable[[], Collection[int]]) -> None:
        self._kernel = kernel
        self._clock = clock
        self._pids = pids
        self._last_readings: Mapping[int, Mapping[str, int]] = {}
        self._totals: collections.Counter[str] = collections.Counter()
        self._fresh_until: Seconds = float("-inf")

    async def connections(self) -> dict[ServiceID, int]:
        """Return the connections to each service's virtual addresses.  Raises OSError."""
        return await self._read_totals(COUNTER_PREFIX)

    async def packets(self) -> dict[ServiceID, int]:
        """Return the packets that clients sent to each service that scales to zero.

        Raises OSError.
        """
        return await self._read_totals(PACKETS_PREFIX)

    async def _read_totals(self, prefix: str) -> dict[ServiceID, int]:
        """Return the totals of the counters with this prefix by service, refreshed if stale."""
        now = self._clock.monotonic
        if now() >= self._fresh_until:
            pids = self._pids()
            self._accumulate(await self._kernel.container_counters(TABLE, pids) if pids else {})
            self._fresh_until = now() + _CACHE_S_PER_CONTAINER * len(pids)
        return {
            ServiceID(name.removeprefix(prefix)): total
            for name, total in self._totals.items()
            if name.startswith(prefix)
        }

    def _accumulate(self, readings: Mapping[int, Mapping[str, int]]) -> None:
        """Add the growth of each container's counters since the last reading to the totals."""
        added: collections.Counter[str] = collections.Counter()
        for pid, counters in readings.items():
            for name, count in counters.items():
                # The first reading adds nothing: after a restart of swarmd it may cover days.
                last_count = self._last_readings.get(pid, {}).get(name, count)
                was_reset = count < last_count
                added[name] += count if was_reset else count - last_count
        self._totals = collections.Counter(
            {name: self._totals[name] + delta for name, delta in added.items()}
        )
        self._last_readings = readings
