"""The client's part in making a revision, which is one entry in a stack's history.

The client marks all requests of a deployment with one header, so that the leader groups their
writes.  At the end, the client reports the Compose files, which the revision stores.
"""

import contextlib
import os
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from swarmd.client.http import ApiError, Client, Json, Response, path, quoted
from swarmd.defaults import DEPLOYMENT_HEADER, MESSAGE_CHARS
from swarmd.deploy import answers
from swarmd.deploy.messages import Messages
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.lib.printable import one_line


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """The result of sending a stack to the daemon."""

    stack: str
    #: The ids of all services that were written, whether or not they changed.
    service_ids: Sequence[str]
    #: The revision as the API shows it, or None if nothing changed or the daemon keeps no
    #: revisions.
    revision: Json | None
    #: Whether the deployment started services that were stopped.
    has_starts: bool = False
    #: The services whose images no node could inspect.  Such an image may declare any volume.
    unknown_images: frozenset[str] = frozenset()


def has_progress(client: Client, stack: str) -> bool:
    """Return whether the swarm reports the progress and the outcome of a deployment, unlike Docker."""
    return fetch_progress(client, stack) is not None


def fetch_progress(client: Client, stack: str) -> Json | None:
    """Return the state of each of the stack's services, or None if the daemon is Docker's."""
    return client.find(path("swarmd", "stacks", stack, "progress"))


class DeploymentClient(Client):
    """A client whose writes form one revision, however long they take."""

    def __init__(
        self, host: str, terms: Sequence[str] = (), warn: Callable[[str], None] = warnings.warn
    ) -> None:
        super().__init__(host)
        self._warn = warn
        self._header = "; ".join((os.urandom(12).hex(), *terms))
        #: The revision that the writes have made.  It is None until they are reported, or if they
        #: made none.
        self.revision: Json | None = None
        self._has_written = False
        #: The warnings to store with the revision.
        self.warnings: list[str] = []

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """Send a request as `Client.call` does, and add the header that identifies the deployment."""
        headers = {**(headers or {}), DEPLOYMENT_HEADER: self._header}
        response = super().call(method, path, query, headers, body)
        self._has_written |= method != "GET"
        return response

    @contextlib.contextmanager
    def reporting(self, stack: str, files: Sequence[Json]) -> Iterator[None]:
        """After the block, report the Compose files to the leader, and the block's error if any."""
        try:
            yield
        except (SwarmError, KeyboardInterrupt) as error:
            self._report(stack, {"Files": files, "Error": str(error) or "it was interrupted"})
            if isinstance(error, KeyboardInterrupt) and self._has_written:
                self._warn(f"Only a part of stack {stack} was sent: run the command again")
            raise
        self._report(stack, {"Files": files})

    def _report(self, stack: str, body: Json) -> None:
        """Report the deployment's files and outcome, and keep the resulting revision."""
        if not self._has_written:
            return
        body = {**body, "Warnings": self.warnings} if self.warnings else body
        try:
            response = self.post(path("swarmd", "stacks", stack, "report"), body)
        except SwarmError as error:
            if isinstance(error, ApiError) and error.is_not_found:
                return  # Docker keeps no revisions
            if not body["Files"]:
                self._warn(one_line(f"The end of the deployment was not reported: {error}"))
                return
            self._warn(one_line(f"The files were not saved with the revision: {error}"))
            self._report(stack, {**body, "Files": []})  # an atomic deployment waits for its report
        else:
            self.revision = response.get("Revision") if isinstance(response, dict) else None


def terms_of(message: str, *, is_atomic: bool, timeout: int) -> list[str]:
    """Return the parameters of the deployment header (docs/reference/api.md).

    An example is `["atomic", "timeout=5000000000ns"]`.  `timeout` is in nanoseconds.
    """
    if len(message) > MESSAGE_CHARS:
        raise InvalidArgumentError(
            f"the message has more than {MESSAGE_CHARS} characters: shorten it"
        )
    terms = [f"message={quoted(message)}"] if message else []
    return [*terms, "atomic", f"timeout={timeout}ns"] if is_atomic else terms


def apply_plan(client: Client, stack: str, plan_id: str, messages: Messages) -> Deployment:
    """Apply a saved plan."""
    try:
        response = client.post(path("swarmd", "stacks", stack, "apply"), query={"plan": plan_id})
    except ApiError as error:
        if error.is_not_found:
            advice = "A plan is kept for an hour and applies once: run `swarmd stack plan` again"
            raise ApiError(error.status, f"{error.message}. {advice}", error.code) from error
        raise
    return announce(stack, response, messages)


def announce(stack: str, answer: object, messages: Messages) -> Deployment:
    """Show the user the revision in the daemon's `answer`, and return it as a `Deployment`."""
    assert isinstance(answer, dict)
    revision: answers.Revision | None = answer["Revision"]
    if revision is None:
        messages.progress("Nothing had to change.")
        return Deployment(stack=stack, service_ids=(), revision=None)
    for change in revision["Changed"]:
        messages.progress(
            one_line(
                f"{'Deployed' if change['ID'] else 'Removed'} {change['Kind']} {change['Name']}"
            )
        )
    messages.progress(
        one_line(f"Stack {stack} is at revision {revision['Number']} ({revision['Action']}).")
    )
    service_ids = [
        change["ID"]
        for change in revision["Changed"]
        if change["Kind"] == "service" and change["ID"]
    ]
    return Deployment(stack=stack, service_ids=service_ids, revision=dict(revision))
