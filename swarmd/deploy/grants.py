"""Tells a caller with limited rights all the grants (permissions) that a deployment lacks.

The error has one command that adds all of them.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping
from typing import cast

from swarmd import compose
from swarmd.client.http import ApiError, Client, Json
from swarmd.client.planned import PlannedClient
from swarmd.deploy import answers
from swarmd.deploy.messages import SILENT
from swarmd.deploy.steps import Options, send
from swarmd.errors import NotPermittedError, SwarmError
from swarmd.model.grant_advice import advise_granting

_BUILD_REFUSAL = "  building an image needs the grant build"


def find_missing_grants(error: BaseException | None) -> set[str]:
    """Return the grants that the daemon's refusal names, even if other errors wrap that refusal."""
    while error is not None and not isinstance(error, ApiError):
        error = error.__cause__
    return set(error.missing_grants if error else ())


class _OwnNeedsClient(PlannedClient):
    """A dry-run client that is not refused for grants which only deployed services need."""

    def _plan(self, requests: list[Json], query: Mapping[str, str]) -> Json:
        return super()._plan(requests, {**query, "own-needs": "1"})


def _find_own_needs(
    client: Client, make_specs: Callable[[], compose.StackSpecs]
) -> tuple[str, set[str]]:
    """Dry-run the specs alone; return the refusal's text and the missing grants."""
    try:
        send(_OwnNeedsClient(client.host), make_specs(), Options(resolve_image="never"), SILENT)
    except SwarmError as error:
        return error.advice.cause, find_missing_grants(error)
    return "", set()


@contextlib.contextmanager
def name_missing_grants(
    client: Client, make_specs: Callable[[], compose.StackSpecs], *, builds: bool
) -> Iterator[None]:
    """Extend a refusal raised in the block to all missing grants, and the command to add them.

    The refusal itself knows nothing of builds, and may come before any spec is sent.
    """
    refusal = ""
    grants = set[str]()
    try:
        yield
    except SwarmError as error:
        refusal = error.advice.cause
        grants = find_missing_grants(error)
        if not grants:
            raise
        further_refusal, further_grants = _find_own_needs(client, make_specs)
        if further_grants - grants:
            refusal = f"{refusal}\n{further_refusal}"
            grants = grants | further_grants
    if not (refusal or (builds and client.is_limited())):
        return
    caller = cast("answers.Caller", client.get("/swarmd/caller"))
    if builds and "build" not in caller["Grants"]:
        refusal = (
            f"{caller['Name']} lacks rights to ship images:\n{_BUILD_REFUSAL}\n{refusal}".rstrip()
        )
        grants.add("build")
    if refusal:
        raise NotPermittedError(refusal).with_steps(advise_granting(caller["Name"], grants))
