"""An external CA's signing profile cannot cut nodes off: useless certificates are refused."""

from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from swarmd.api.docker.external_ca import prepared
from swarmd.ca.rotate import Wish
from swarmd.errors import UnavailableError
from swarmd.linux.clock import SystemClock
from swarmd.manager.signer import Signer
from swarmd.model.cluster import CAConfig, Cluster, ClusterSpec, ExternalCA, JoinSecrets
from tests.cfssl import CA
from tests.unit.net.helpers.https import CRYPTO, FACTS, NOW, ROOT, SHOWN

CONFIG = CAConfig(external_cas=(ExternalCA(protocol="cfssl", url="https://ca", ca_cert=""),))
CLUSTER = Cluster(
    id="cluster",
    spec=ClusterSpec(name="default", labels={}, ca_config=CONFIG),
    root_certificate=ROOT[0],
    root_key="",
    join_secrets=JoinSecrets(worker="", manager=""),
)
SERVER = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
CLIENT = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
SIGNING, ENCIPHERMENT, CERT_SIGN = (
    x509.KeyUsage(*(bit == wanted for bit in range(9))) for wanted in (0, 2, 5)
)


async def issue(extension):
    async def ask(_url, body, _shown):
        return CA(ROOT, extension).answer(body)

    ports = SimpleNamespace(crypto=CRYPTO, signers=SimpleNamespace(ask=ask), clock=SystemClock())
    return await Signer(ports, lambda: SHOWN).issue(CRYPTO.new_request()[0], FACTS, CLUSTER)


async def cross_sign(extension):
    async def reach(_url, _root):
        """The CA is reachable."""

    async def ask(_url, _root, body):
        return CA(ROOT, extension).answer(body)

    call = SimpleNamespace(
        view=SimpleNamespace(time=NOW), cluster=SimpleNamespace(reach_ca=reach, ask_ca=ask)
    )
    return (await prepared(call, CLUSTER, Wish(is_forced=True), CRYPTO)).cross_signed


async def test_certificates_with_the_needed_usages_are_accepted():
    assert CRYPTO.issuer(await issue(SIGNING), ROOT[0])
    assert CRYPTO.issuer(await cross_sign(CERT_SIGN), ROOT[0])


@pytest.mark.parametrize(
    ("sign", "extension", "remedy"),
    [
        (issue, SERVER, 'add the usages "client auth" in its default'),
        (issue, CLIENT, '"server auth"'),
        (issue, ENCIPHERMENT, '"signing"'),
        (issue, x509.BasicConstraints(ca=True, path_length=None), "is_ca to false"),
        (cross_sign, SIGNING, '"cert sign" in its signing profile "CA"'),
        (cross_sign, SERVER, '"client auth"'),
        (cross_sign, x509.BasicConstraints(ca=False, path_length=None), "is_ca to true"),
        (cross_sign, x509.SubjectKeyIdentifier(bytes(20)), "without --ca-cert first"),
    ],
)
async def test_other_certificates_are_refused_with_the_remedy(sign, extension, remedy):
    with pytest.raises(UnavailableError, match=remedy):
        await sign(extension)
