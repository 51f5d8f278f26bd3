"""Tells a limited caller of all the grants that a deployment lacks, as one command."""

import contextlib
import re
import shlex
from collections.abc import Iterator

from swarmd.client.http import Client
from swarmd.errors import NotPermittedError, SwarmError

#: A line of the leader's refusal.  The grant is quoted for a shell.
_NEED = re.compile(r"^  .* needs the grant ([\w@%+=:,./-]+|'[^'\n]+')$", re.MULTILINE)
_BUILD = "  building an image needs the grant build"


@contextlib.contextmanager
def name_missing_grants(client: Client, *, builds: bool) -> Iterator[None]:
    """Complete the refusal of the rehearsal in the block, which knows nothing of builds."""
    refusal = ""
    try:
        yield
    except SwarmError as error:
        if not _NEED.search(refusal := str(error)):
            raise
    if not (refusal or (builds and client.is_limited())):
        return
    caller = client.get("/swarmd/caller")
    if builds and "build" not in caller["Grants"]:
        refusal = f"{caller['Name']} lacks rights to ship images:\n{_BUILD}\n{refusal}".rstrip()
    if refusal:
        flags = " ".join(f"--grant-add {grant}" for grant in sorted(set(_NEED.findall(refusal))))
        # `ci(token)` has rights of its own, and `alice(token=laptop)` those of its user.
        kind = "token" if caller["Name"].endswith("(token)") else "user"
        name = shlex.quote(caller["Name"].partition("(")[0])
        raise NotPermittedError(
            f"{refusal}\nAn administrator who agrees to all of them can run:\n"
            f"  swarmd {kind} update {flags} {name}"
        )
