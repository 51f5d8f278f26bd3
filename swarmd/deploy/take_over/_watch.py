"""Follows the leader's work on a take-over or a hand-back."""

from collections.abc import Mapping

import msgspec

from swarmd.client.http import Client, Json, path
from swarmd.client.polling import Deadline, poll
from swarmd.deploy.messages import Messages
from swarmd.errors import PreconditionError
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.storage.handover import Report, Stage

_POLL_INTERVAL_S = 0.2


class Watch:
    """Polls a stack's handover, and prints the line in `texts` for each stage that it reaches."""

    def __init__(
        self, client: Client, stack: str, messages: Messages, texts: Mapping[Stage, str]
    ) -> None:
        self._client = client
        self._messages = messages
        self._texts = texts
        self.path = path("swarmd", "stacks", stack, "handover")
        self._shown = {""}
        #: The revision that a take-over has deployed, if any.
        self.revision: Json | None = None

    def wait(self, answer: object, revert_timeout_s: float) -> Report:
        """Wait for the handover that `answer` describes to end, and return its last report.

        Stop waiting early if the handover has been reverting for longer than `revert_timeout_s`.
        """
        run = msgspec.convert(answer, Report).run
        deadline = Deadline(revert_timeout_s)
        advice = "The leader goes on without this command: see `swarmd status`"
        for latest in poll(
            lambda: self._client.get(self.path), interval_s=_POLL_INTERVAL_S, advice=advice
        ):
            report = msgspec.convert(latest, Report)
            self.revision = latest["Revision"]
            if report.run != run:
                raise PreconditionError(
                    "another command has moved the project since: see `swarmd stack ls`"
                )
            self._show(report)
            if report.stage is not Stage.REVERTING:
                deadline = Deadline(revert_timeout_s)
            if report.stage.has_ended or deadline.has_passed:
                break
        return report

    def cancel(self) -> object:
        """Ask the leader to cancel the handover.

        Return an answer to pass to `wait`, or None if no handover is under way.
        """
        handover = self._client.find(self.path)
        if handover is None or Stage(handover["Stage"]).has_ended:
            return None
        return self._client.post(f"{self.path}/cancel")

    def _show(self, report: Report) -> None:
        lines = [self._texts.get(report.stage, "")]
        if report.stage is Stage.COPYING and report.done_bytes:
            lines.append(
                f"Copied {size_text(report.done_bytes)} of {size_text(report.total_bytes)}"
            )
        for line in lines:
            if line not in self._shown:
                self._shown.add(line)
                self._messages.progress(one_line(line))
