"""Requests to an external CA and its responses, in cfssl's JSON.

Source: cfssl signer/signer.go (SignRequest), api/api.go (Response); swarmkit ca/external.go.
"""

from typing import Any

import msgspec

from swarmd.errors import UnavailableError
from swarmd.lib.decoding import UNREADABLE
from swarmd.ports import SINCE, CertificateFacts

#: The profile under which a root's name and key are signed (swarmkit's ExternalCrossSignProfile).
CROSS_SIGN_PROFILE = "CA"
_MANAGER = "swarm-manager"
_BASIC_CONSTRAINTS = "2.5.29.19"
#: DER of `CA:TRUE`, in hex.
_IS_CA = "30030101ff"
_SECOND = 1_000_000_000


def sign_request(request: str, facts: CertificateFacts) -> bytes:
    """Return the request body for signing a node's certificate.

    The CA sets the validity dates itself, so the intended start time is sent as a host name.
    """
    hosts = [facts.organizational_unit, facts.node_id]
    if facts.organizational_unit == _MANAGER:
        hosts.append("swarm-ca")
    return msgspec.json.encode(
        {
            "hosts": [*hosts, f"{SINCE}{facts.not_before // _SECOND}"],
            "certificate_request": request,
            "subject": {
                "CN": facts.node_id,
                "names": [{"OU": facts.organizational_unit, "O": facts.cluster_id}],
            },
        }
    )


def cross_sign_request(request: str, common_name: str, organization: str) -> bytes:
    """Return the request body for cross-signing another root's name and key."""
    return msgspec.json.encode(
        {
            "certificate_request": request,
            "subject": {"CN": common_name, "names": [{"O": organization}] if organization else []},
            "profile": CROSS_SIGN_PROFILE,
            "extensions": [{"id": _BASIC_CONSTRAINTS, "critical": True, "value": _IS_CA}],
        }
    )


def certificate_in(answer: bytes) -> str:
    """Return the PEM certificate in the CA's response.

    Raises UnavailableError with the CA's errors.
    """
    try:
        response: Any = msgspec.json.decode(answer)
        certificate = response["result"]["certificate"] if response["success"] else None
        errors = list(response.get("errors") or ())
    except (*UNREADABLE, KeyError, TypeError, AttributeError):
        certificate = None
        errors = []
    if isinstance(certificate, str) and certificate.strip():
        return certificate.strip() + "\n"
    reasons = "; ".join(
        str(error.get("message", error)) if isinstance(error, dict) else str(error)
        for error in errors
    )
    raise UnavailableError(
        f"the external CA has not signed: {reasons or 'its answer has no certificate'}"
    )
