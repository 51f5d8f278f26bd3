"""Defines `PlannedClient`, an API client for dry runs, which records writes and applies none.

The leader answers each request as if the earlier writes had been applied (`POST /swarmd/plan`).  So
the calling code runs as it would with a real client, and nothing in the swarm changes.
"""

import json
import os
import warnings
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence

from swarmd.client.http import ApiError, Client, Json, Request, Response, ask_for_values, path
from swarmd.errors import SwarmError
from swarmd.lib.advice import Advice, decode_advice, merge_steps
from swarmd.model.storage.writers import describe_taken_network

#: The kinds of objects that the recorded writes may have changed.  Other reads are sent as usual.
_PLANNED_NOUNS = frozenset({"services", "secrets", "configs", "nodes"})


class Write(Request):
    """A request that changes something."""

    __slots__ = ()


class PlannedClient(Client):
    """A client for dry runs: it records writes, and the daemon answers as if they were applied."""

    def __init__(self, host: str, freed_networks: Sequence[str] = ()) -> None:
        """The engine's `freed_networks` will be gone by the time of the writes."""
        super().__init__(host)
        self._freed_networks = freed_networks
        self._written: list[Json] = []
        #: The writes that `foresee` expects next, each with its answer.
        self._prefetched: deque[tuple[Json, Json]] = deque()
        self._seed = os.urandom(12).hex()
        #: The leader's warnings about the recorded writes.
        self.warnings: list[str] = []
        #: The warnings that the leader lists under `Risks`.
        self.risks: list[str] = []

    @property
    def has_written(self) -> bool:
        """Whether any write was recorded."""
        return bool(self._written)

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """Answer as `Client.call` does, but only plan writes.  A refused write is not recorded."""
        is_write = method not in ("GET", "HEAD")
        noun = path.split("/")[1]
        if not is_write and not (self._written and noun in _PLANNED_NOUNS):
            return super().call(method, path, query, headers, body)
        request = _encode_write(Write(method, path, query, headers, body))
        if path == "/networks/create":
            self._check_engine(body)
        expected_request, _ = self._prefetched[0] if self._prefetched else (None, None)
        if request == expected_request:
            _, answer = self._prefetched.popleft()
        else:
            self._prefetched.clear()
            (answer,) = self._fetch_answers([request])
        if answer["Status"] >= 400:
            # A caller learns of all its missing rights at once.
            later_refusals = [
                other for _, other in self._prefetched if other["Status"] == answer["Status"] == 403
            ]
            self._prefetched.clear()  # Without this write, the later writes would get other ids.
            raise _merge_refusals([answer, *later_refusals])
        if is_write:
            self._written.append(request)
            answer_body = answer["Body"] if isinstance(answer["Body"], dict) else {}
            self.warnings += answer_body.get("Warnings") or ()
            self.risks += answer_body.get("Risks") or ()
        return JsonResponse(answer)

    def foresee(self, writes: Sequence[Write]) -> None:
        """Fetch the answers to the next writes in one request.  This is only an optimisation.

        Every request repeats all earlier writes, so a request per write would take quadratic time.
        """
        requests = list(map(_encode_write, writes))
        if not requests:
            return
        try:
            self._prefetched = deque(zip(requests, self._fetch_answers(requests), strict=True))
        except SwarmError:
            self._prefetched.clear()  # `call` meets the error again, at the write that causes it

    def _fetch_answers(self, requests: Sequence[Json]) -> list[Json]:
        answers: list[Json] = self._plan([*self._written, *requests], {"answers": "1"})["Answers"]
        return answers[-len(requests) :]

    def _check_engine(self, body: object) -> None:
        """Refuse a new network whose name this host's engine uses, which the leader cannot know."""
        name = body["Name"] if isinstance(body, dict) else ""
        for network in self.list_networks():
            if network["Name"] == name and name not in self._freed_networks:
                raise ApiError(409, describe_taken_network(name, network.get("Labels") or {}))

    def describe_writes(self) -> Json:
        """The recorded writes, as a part of a request's body."""
        return {"Requests": self._written, "Seed": self._seed}

    def outcome(self, needs_of: str = "", *, with_values: bool = False) -> Json:
        """The daemon's forecast for all recorded writes, with the new `Needs` of a named stack."""
        query = {"needs-of": needs_of} if needs_of else {}
        return self._plan(self._written, query | ask_for_values(with_values))

    def whatif(self, query: Mapping[str, str]) -> Json:
        """Where tasks would run after all recorded writes and the changes in `query`."""
        body = self.describe_writes() if self._written else None
        answer = super().call("POST" if body else "GET", "/swarmd/whatif", query, body=body)
        forecast: Json = json.loads(answer.read())
        return forecast

    def save(
        self,
        stack: str,
        files: Sequence[Json],
        warn: Callable[[str], None] = warnings.warn,
        *,
        with_values: bool = False,
    ) -> Json:
        """Return the `outcome`, and let the cluster keep the plan.  Warn if it cannot."""
        body = {**self.describe_writes(), "Files": files, "Warnings": self.warnings}
        query = ask_for_values(with_values)
        try:
            answer = super().call("POST", path("swarmd", "stacks", stack, "plan"), query, body=body)
        except ApiError as error:
            warn(f"The plan was not saved: {error.message}")
            return self.outcome(with_values=with_values)
        forecast: Json = json.loads(answer.read())
        return forecast

    def _plan(self, requests: list[Json], query: Mapping[str, str]) -> Json:
        answer = super().call(
            "POST", "/swarmd/plan", query, body={"Requests": requests, "Seed": self._seed}
        )
        forecast: Json = json.loads(answer.read())
        return forecast


def _merge_refusals(answers: Sequence[Json]) -> ApiError:
    message = "\n".join(dict.fromkeys(answer["Body"]["message"] for answer in answers))
    grants = [grant for answer in answers for grant in answer.get("MissingGrants", ())]
    parts = [
        decode_advice(answer["Body"]) or Advice(answer["Body"]["message"]) for answer in answers
    ]
    steps = merge_steps(step for part in parts for step in part.steps)
    cause = "\n".join(dict.fromkeys(part.cause for part in parts))
    advice = Advice(cause, steps) if steps else None
    return ApiError(answers[0]["Status"], message, answers[0].get("Code", ""), grants, advice)


def _encode_write(write: Write) -> Json:
    return {
        "Method": write.method,
        "Path": write.path,
        "Query": write.query or {},
        "Headers": write.headers or {},
        **({} if write.body is None else {"Body": write.body}),
    }


class JsonResponse(Response):
    """A response that was embedded in the answer to a plan."""

    def __init__(self, answer: Json) -> None:
        self.status = answer["Status"]
        self.headers = {}
        self._body = answer["Body"]

    def chunks(self) -> Iterator[bytes]:
        """Yield the whole body as one chunk."""
        yield b"" if self._body is None else json.dumps(self._body).encode()
