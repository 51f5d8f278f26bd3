"""Commits a deployment in one write, so that a client that dies leaves all of it or nothing.

The objects are written one by one only to Docker, or if the deployment is too large for one log
entry.
"""

import functools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from swarmd.client.http import ApiError, Client, Json, path
from swarmd.client.planned import PlannedClient
from swarmd.deploy.messages import Messages, record_warnings
from swarmd.deploy.revision import Deployment, DeploymentClient
from swarmd.errors import ErrorCode, PreconditionError, SwarmError
from swarmd.lib.printable import one_line

#: Makes a deployment's writes with this client, and returns the ids of the services that it wrote.
type Write = Callable[[Client, Messages], list[str]]

_MAX_ATTEMPTS = 5
TOO_LARGE_WARNING = (
    "This deployment is too large for one write: if it is interrupted, run the command again"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Commit:
    """Sends a deployment, with the data that its revision records besides the objects."""

    host: str
    stack: str
    #: The parameters of the deployment header; see `terms_of`.
    terms: Sequence[str] = ()
    files: Sequence[Json] = ()
    #: The warnings that the user has already seen.
    warnings: Sequence[str] = ()
    #: Removes private values from a warning before the warning is stored.
    mask: Callable[[str], str] = str
    #: The state of the stack that the plan assumes; see `DeployedProject.premises`.  It is None if
    #: the writes depend only on what they read themselves.
    premises: Mapping[str, str] | None = None

    def send(self, write: Write, messages: Messages) -> Deployment:
        """Make the writes, all at once if the commit has `premises`, and otherwise one by one.

        Raises SwarmError.
        """
        send_all = self.send_in_parts if self.premises is None else self.send_whole
        return send_all(write, messages)

    def send_whole(self, write: Write, messages: Messages) -> Deployment:
        """Collect the writes in a dry run, and have the leader commit them all at once.

        Fall back to `send_in_parts` if the request is too large.  Raises SwarmError.
        """
        attempt = 1
        while True:
            planned = PlannedClient(self.host)
            held_messages = _HeldMessages(messages)
            service_ids = write(planned, held_messages.messages)
            try:
                response = self._post(planned, held_messages.warnings, messages)
            except ApiError as error:
                if error.code is ErrorCode.OUT_OF_SEQUENCE and attempt < _MAX_ATTEMPTS:
                    attempt += 1
                    continue
                if error.code is not ErrorCode.TOO_LARGE:
                    raise
                messages.warn(TOO_LARGE_WARNING)
                return self.send_in_parts(write, messages)
            held_messages.release()
            for warning in response.get("Warnings", ()):
                messages.warn(warning)
            revision = response["Revision"]
            return Deployment(stack=self.stack, service_ids=service_ids, revision=revision)

    def send_in_parts(self, write: Write, messages: Messages) -> Deployment:
        """Make the writes one by one, as one revision.  Raises SwarmError."""
        sender = DeploymentClient(self.host, self.terms, messages.warn)

        def record(warning: str) -> None:
            sender.warnings.append(self.mask(warning))

        for warning in self.warnings:
            record(warning)
        with sender.reporting(self.stack, self.files):
            service_ids = write(sender, record_warnings(messages, record))
        return Deployment(stack=self.stack, service_ids=service_ids, revision=sender.revision)

    def build_body(self, planned: PlannedClient, warnings: Sequence[str]) -> Json:
        """Return the request that commits a dry run's writes."""
        return {
            **planned.describe_writes(),
            "Files": self.files,
            "Warnings": [self.mask(warning) for warning in (*self.warnings, *warnings)],
            "Premises": self.premises,
        }

    def _post(self, planned: PlannedClient, warnings: Sequence[str], messages: Messages) -> Json:
        body = self.build_body(planned, warnings)
        try:
            response = DeploymentClient(self.host, self.terms).post(
                path("swarmd", "stacks", self.stack, "deploy"), body
            )
        except KeyboardInterrupt:
            messages.warn(
                f"Stack {self.stack} has either the whole deployment or none of it: see "
                f"`swarmd stack history {self.stack}`"
            )
            raise
        assert isinstance(response, dict)
        return response


class _HeldMessages:
    """Holds back the messages of a dry run, because they are true only once it is committed."""

    def __init__(self, target: Messages) -> None:
        self.warnings: list[str] = []
        self._held: list[tuple[Callable[[str], None], str]] = []
        holding = Messages(*(functools.partial(self._hold, show) for show in target))
        self.messages = record_warnings(holding, self.warnings.append)

    def _hold(self, show: Callable[[str], None], text: str) -> None:
        self._held.append((show, text))

    def release(self) -> None:
        for show, text in self._held:
            show(text)


def repeat_while_outdated[T](attempt: Callable[[], T], warn: Callable[[str], None]) -> T:
    """Call a function that plans and deploys, and retry it if the stack changed after the plan."""
    attempts_left = _MAX_ATTEMPTS
    while True:
        try:
            return attempt()
        except SwarmError as error:
            if error.code is not ErrorCode.PLAN_OUTDATED:
                raise
            attempts_left -= 1
            if not attempts_left:
                advice = "Nothing was deployed: run the command again when others have finished"
                raise PreconditionError(f"{error}. {advice}").with_code(error.code) from error
            warn(one_line(f"Planning again, because {error}"))
