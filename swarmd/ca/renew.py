"""When a node renews its certificate: early, and not all nodes at once."""

from collections.abc import Callable

from swarmd.model.cluster import HOUR
from swarmd.ports import CertificateFacts, Timestamp

#: The part of its life after which a certificate is renewed, at the earliest and at the latest
#: (swarmkit ca/config.go: CertLowerRotationRange, CertUpperRotationRange).
EARLIEST = 0.5
LATEST = 0.8
#: However long it lives: the rest of its life is how long its host may be off.
_MAX_AGE: Timestamp = 7 * 24 * HOUR


def renew_at(facts: CertificateFacts, uniform: Callable[[float, float], float]) -> Timestamp:
    """A random moment between 50 and 80 % of the certificate's life, and within a week; past = now.

    Counted over the whole life: a daemon that is restarted often still renews in time.  Draw once
    for a certificate and keep the moment; `uniform` is `Random.uniform`.
    """
    life = min(facts.not_after - facts.not_before, _MAX_AGE / LATEST)
    return facts.not_before + int(life * uniform(EARLIEST, LATEST))


def has_expired(facts: CertificateFacts, now: Timestamp) -> bool:
    """Whether the certificate has expired, so that its node has to be readmitted."""
    return now >= facts.not_after
