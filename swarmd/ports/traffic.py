"""Describes the requests that a node's HTTP proxy has passed on.

The counts cover every request, but the log has only some of the requests.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from http import HTTPStatus
from itertools import zip_longest
from typing import Annotated

import msgspec

#: The limits apply when a node's report is decoded.
Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 48)]
MAX_TEXT_LENGTH = 253
Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT_LENGTH)]


class Tally(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The requests of a route, or the attempts at a task, in some period."""

    #: The requests that got an answer or have failed.
    requests: Count = 0
    #: The requests with a status of 500 and above, and those that are `dropped` or `unreachable`.
    errors: Count = 0
    #: the task gave no answer, or only a part
    dropped: Count = 0
    #: For a task, the attempts in which it took no connection, even if another task then answered.
    unreachable: Count = 0
    #: with a status from 400 to 499
    client_errors: Count = 0
    #: The requests that were sent to a task.  For a route without tasks, those that began to wait
    #: for one.
    started: Count = 0
    #: a sample of the answers below 500, counted in the buckets of `proxy.ANSWER_TIMES_MS`
    times: Annotated[tuple[Count, ...], msgspec.Meta(max_length=32)] = ()
    #: For a task, how many of the `client_errors` were 401, estimated from the log.
    unauthorized: Count = 0

    def __add__(self, other: Tally) -> Tally:
        return Tally(
            requests=self.requests + other.requests,
            errors=self.errors + other.errors,
            dropped=self.dropped + other.dropped,
            unreachable=self.unreachable + other.unreachable,
            client_errors=self.client_errors + other.client_errors,
            started=self.started + other.started,
            times=tuple(map(sum, zip_longest(self.times, other.times, fillvalue=0))),
            unauthorized=self.unauthorized + other.unauthorized,
        )

    @property
    def may_be_login(self) -> bool:
        """Whether the `client_errors` may just be requests for a login (status 401).

        A share of one third is enough, because `unauthorized` is only an estimate.
        """
        return 3 * self.unauthorized >= self.client_errors

    @property
    def successes(self) -> int:
        """The answers with a status below 400."""
        return max(0, self.requests - self.errors - self.client_errors)


class Ending(StrEnum):
    """How a request has ended."""

    ANSWERED = "answered"
    #: The task closed the connection before its answer.
    DROPPED = "dropped"
    #: The task closed the connection in the middle of its answer.
    TRUNCATED = "truncated"
    #: the task's answer was not valid HTTP, or its headers were too large
    INVALID = "invalid"
    TIMED_OUT = "timed-out"
    #: The task refused the connection.
    REFUSED = "refused"
    #: The task did not react to the connection.
    UNREACHABLE = "unreachable"
    NO_TASK = "no-task"
    #: the service of the route's forward auth gave no answer, 404, 405, or one from 500 on
    NO_AUTH = "no-auth"
    #: the client was over the route's rate, which is no error of the route
    RATE_LIMITED = "rate-limited"
    #: the proxy lacked a resource
    PROXY_ERROR = "proxy-error"
    #: the client left before the answer, or stalled its upload
    CANCELLED = "cancelled"


class LoggedRequest(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One request.  Its client has chosen `host`, `method` and `path`."""

    #: when it began, by the node's clock, in milliseconds since 1970 and before 2248
    time_ms: Annotated[int, msgspec.Meta(ge=0, lt=1 << 43)] = 0
    #: until the answer began, or the request failed
    duration_ms: Count = 0
    ending: Ending = Ending.ANSWERED
    #: The HTTP status, or 0 if the client got none.
    status: Count = 0
    client: Text = ""
    #: The address of the last task that was tried.  Empty if there was none.
    address: Text = ""
    port: Count = 0
    host: Text = ""
    method: Text = ""
    #: without the query string
    path: Text = ""
    #: how many requests this entry represents, since the log is a sample
    weight: Count = 1

    @property
    def has_failed(self) -> bool:
        """Whether the client got no whole answer, or a status of 500 and above."""
        return self.ending is not Ending.ANSWERED or self.status >= HTTPStatus.INTERNAL_SERVER_ERROR


class Traffic(msgspec.Struct, frozen=True, kw_only=True):
    """A route's requests on one node.  The tallies have no `times`, which follow from `log`."""

    #: what the clients got, without the redirects and refusals that the route's own rules give
    total: Tally = Tally()
    #: by the task's address
    tasks: Mapping[str, Tally] = {}
    #: the failed requests, unless they came in a flood, and a sample of the others
    log: Sequence[LoggedRequest] = ()
