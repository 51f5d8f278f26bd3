"""The helpers of `test_crypto` that other tests use too."""

from swarmd.ca.crypto import X509Crypto
from swarmd.ports import CertificateFacts

SECOND = 1_000_000_000
NOW = 1_764_000_000 * SECOND
DAY = 86_400 * SECOND
CRYPTO = X509Crypto()
ROOT = CRYPTO.new_root("cluster", NOW)


def facts(role: str, *, start: int = NOW, end: int = NOW + 90 * DAY) -> CertificateFacts:
    return CertificateFacts(
        node_id="node1",
        organizational_unit=f"swarm-{role}",
        cluster_id="cluster",
        serial="",
        not_before=start,
        not_after=end,
    )
