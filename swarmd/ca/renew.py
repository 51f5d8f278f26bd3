"""Decides when a node renews its certificate: early, and not all nodes at once."""

from collections.abc import Callable

from swarmd.model.cluster import HOUR
from swarmd.ports import CertificateFacts, Timestamp

#: The share of its lifetime after which a certificate is renewed at the earliest (swarmkit
#: ca/config.go: CertLowerRotationRange).
EARLIEST = 0.5
#: The share after which it is renewed at the latest (CertUpperRotationRange).
LATEST = 0.8
#: A certificate is renewed by this age however long it lives, because the rest of its lifetime is
#: how long its host may be switched off.
_MAX_AGE: Timestamp = 7 * 24 * HOUR


def renew_at(facts: CertificateFacts, uniform: Callable[[float, float], float]) -> Timestamp:
    """Return a random time between 50 and 80 % of the certificate's life, and within a week.

    A time in the past means now.  The time counts from the start of the certificate's life, so a
    daemon that is restarted often still renews in time.  Call this once for a certificate, and keep
    the result.  `uniform` is `Random.uniform`.
    """
    # A longer life is capped, so that even the latest renewal comes by `_MAX_AGE`.
    lifetime = min(facts.not_after - facts.not_before, _MAX_AGE / LATEST)
    return facts.not_before + int(lifetime * uniform(EARLIEST, LATEST))


def has_expired(facts: CertificateFacts, now: Timestamp) -> bool:
    """Whether the certificate has expired, so that its node has to be readmitted."""
    return now >= facts.not_after
