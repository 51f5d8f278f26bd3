"""Recognises the errors of daemons that send no code, above all Docker's engine.

No other module reads the messages of Docker's swarm API.
"""

import re

from swarmd.errors import ErrorCode

_RPC_PREFIX = r"(?:rpc error: code = \w+ desc = )?"
#: Each pattern matches from the start of a message.
_PATTERNS = {
    # `peers.versions` recognises the managers before 0.4 by this, in order to refuse them.
    ErrorCode.UNKNOWN_CALL: "nobody may call ",
    ErrorCode.OUT_OF_SEQUENCE: "update out of sequence",
    ErrorCode.ADDRESS_NEEDED: "could not (choose an IP address to advertise|find the system's IP)",
    ErrorCode.INVALID_JOIN_TOKEN: ".*(valid join token|remote CA does not match fingerprint)",
    ErrorCode.QUORUM_AT_RISK: ".*a swarm that has lost consensus",
}


def resolve_code(sent: object, message: str) -> ErrorCode | None:
    """Return the code that was sent, or else the one that the message implies; None if unknown."""
    if sent:
        return next((code for code in ErrorCode if code == sent), None)
    for code, pattern in _PATTERNS.items():
        if re.match(f"{_RPC_PREFIX}(?:{pattern})", message):
            return code
    return None


def drop_rpc_prefix(text: str) -> str:
    """Return the text without Docker's "rpc error: code = …", which tells a person nothing."""
    return re.sub(r"(Error response from daemon: )?rpc error: code = \w+ desc = ", "", text)
