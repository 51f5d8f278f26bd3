"""Tells a limited caller of all the grants that a deployment lacks, as one command."""

import contextlib
import shlex
from collections.abc import Iterator

from swarmd.client.http import ApiError, Client
from swarmd.errors import NotPermittedError, SwarmError

_BUILD = "  building an image needs the grant build"


def _find_missing_grants(error: BaseException | None) -> set[str]:
    """The steps of a deployment wrap the daemon's refusal in errors of their own."""
    while error is not None and not isinstance(error, ApiError):
        error = error.__cause__
    return set(error.missing_grants if error else ())


@contextlib.contextmanager
def name_missing_grants(client: Client, *, builds: bool) -> Iterator[None]:
    """Complete the refusal of the rehearsal in the block, which knows nothing of builds."""
    refusal, grants = "", set[str]()
    try:
        yield
    except SwarmError as error:
        refusal, grants = str(error), _find_missing_grants(error)
        if not grants:
            raise
    if not (refusal or (builds and client.is_limited())):
        return
    caller = client.get("/swarmd/caller")
    if builds and "build" not in caller["Grants"]:
        refusal = f"{caller['Name']} lacks rights to ship images:\n{_BUILD}\n{refusal}".rstrip()
        grants.add("build")
    if refusal:
        flags = " ".join(f"--grant-add {grant}" for grant in sorted(map(shlex.quote, grants)))
        # `ci(token)` has rights of its own, and `alice(token=laptop)` those of its user.
        kind = "token" if caller["Name"].endswith("(token)") else "user"
        name = shlex.quote(caller["Name"].partition("(")[0])
        raise NotPermittedError(
            f"{refusal}\nAn administrator who agrees to all of them can run:\n"
            f"  swarmd {kind} update {flags} {name}"
        )
