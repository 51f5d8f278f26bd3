"""How a service's requests are shared among its tasks."""

from collections.abc import Sequence

from swarmd.model.dataplane import Backend
from swarmd.ports.proxy import FULL_WEIGHT, Weights

_PERCENT = 100


def weights_of(backends: Sequence[Backend]) -> Weights:
    """Canaries get their share together.  Without other tasks they get all, unless it is 0%."""
    old = [one for one in backends if one.canary_share is None]
    new = [one for one in backends if one.canary_share]
    share = max((one.canary_share or 0 for one in new), default=0)
    parts = [(one, share / len(new)) for one in new]
    parts += [(one, (_PERCENT - share) / len(old)) for one in old if share < _PERCENT]
    most = max((part for _, part in parts), default=1)
    return {
        address: max(1, round(FULL_WEIGHT * part / most))
        for one, part in parts
        for address in one.addresses
        if ":" not in address
    }
