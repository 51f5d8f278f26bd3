"""The helpers of `test_https` that other tests use too."""

from swarmd.ca.crypto import X509Crypto
from swarmd.linux.clock import SystemClock
from swarmd.ports import CertificateFacts, Credentials
from tests.unit.net.pki import credentials

CRYPTO = X509Crypto()
NOW = SystemClock().wall() // 10**9 * 10**9
HOUR = 3600 * 10**9
ROOT = CRYPTO.new_root("acme", NOW)
OWN = credentials("node-1", "manager")
SHOWN = Credentials(certificate=OWN.certificate, key=OWN.key, trusted=ROOT[0])
FACTS = CertificateFacts(
    node_id="node-2",
    organizational_unit="swarm-manager",
    cluster_id="cluster",
    serial="",
    not_before=NOW - HOUR,
    not_after=NOW + HOUR,
)
