"""Size limits of secrets and configs.  Imports nothing, because the command line uses it."""

#: kind → the size in bytes that its data stays below (swarmkit's MaxSecretSize, MaxConfigSize)
PAYLOAD_BYTES = {"secret": 500 * 1024, "config": 1000 * 1024}


def payload_problem(kind: str, size: int) -> str:
    """Return Docker's error text if a secret or config has an invalid size, or else ""."""
    limit = PAYLOAD_BYTES[kind]
    if 0 < size < limit:
        return ""
    return f"{kind} data must be larger than 0 and less than {limit} bytes"
