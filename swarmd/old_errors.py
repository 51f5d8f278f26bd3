"""Recognises the errors of daemons that send no code: swarmd before 0.4, and Docker.

No other module reads swarmd's own error messages.  The patterns quote released versions, so they stay
as they are when a message is reworded, and a new code needs no row here.
"""

import re

from swarmd.errors import ErrorCode

_RPC_PREFIX = r"(?:rpc error: code = \w+ desc = )?"
#: Each pattern matches from the start of a message.
_PATTERNS = {
    # `peers.versions` recognises the oldest managers by "nobody may call".
    ErrorCode.UNKNOWN_CALL: "page not found|nobody may call |invalid JSON: Invalid enum value",
    ErrorCode.TOO_OLD: "the (leader's swarmd|swarmd of these (managers|nodes)) is too old",
    ErrorCode.UPGRADING: "the last manager that was too old for ",
    ErrorCode.OUT_OF_SEQUENCE: "update out of sequence",
    ErrorCode.NOT_RUNNING: "swarmd does not run",
    ErrorCode.STACK_NOT_FOUND: "stack .* not found",
    ErrorCode.VOLUME_IN_USE: "a container on .* has volume ",
    ErrorCode.NODE_REMOVED: r"node \S+ was removed from the swarm$",
    ErrorCode.NODE_DEMOTED: r"node \S+ is a worker now: it may not call ",
    ErrorCode.ADDRESS_NEEDED: "could not (choose an IP address to advertise|find the system's IP)",
    ErrorCode.INVALID_JOIN_TOKEN: ".*(valid join token|remote CA does not match fingerprint)",
    ErrorCode.UNREACHABLE: r"cannot connect to |\S+ does not answer$",
    ErrorCode.QUORUM_AT_RISK: ".*a swarm that has lost consensus",
}
#: Matches a line that names a missing grant.  The grant is either bare or quoted for a shell.
_MISSING_GRANT = r"(?m)^  .* needs the grant (?:([\w@%+=:,./-]+)|'([^'\n]+)')$"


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


def infer_missing_grants(message: str) -> list[str]:
    """Return the grants that a refusal names."""
    return [plain or quoted for plain, quoted in re.findall(_MISSING_GRANT, message)]
