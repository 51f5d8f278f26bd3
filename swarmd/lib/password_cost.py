"""Estimates the CPU time of a password's hash, by measurements on one x86-64 core."""

_BCRYPT_ROUND_MS = 0.068
_BCRYPT_SETUP_MS = 1.0
_SHA2_ROUND_MS = 0.0007
_SHA2_DEFAULT_ROUNDS = 5000
_SHA2_MIN_ROUNDS = 1000


def estimate_hash_ms(hashed: str) -> float:
    """Estimate the time for a valid hash of bcrypt or SHA-2, as crypt(3) writes it."""
    _, scheme, parameter, _ = hashed.split("$", 3)
    if scheme.startswith("2"):
        return _BCRYPT_SETUP_MS + _BCRYPT_ROUND_MS * (1 << int(parameter))
    rounds = int(parameter.partition("rounds=")[2] or _SHA2_DEFAULT_ROUNDS)
    return _SHA2_ROUND_MS * max(rounds, _SHA2_MIN_ROUNDS)
