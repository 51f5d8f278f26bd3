"""An error's code reaches the client from any node, whatever its message says."""

import io
import json

import pytest

from swarmd.api import respond
from swarmd.client import http, planned
from swarmd.errors import ErrorCode, NotPermittedError, PreconditionError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.net.rpc import Error, decode_answer, encode, error_of, raised_by


def receive(error: SwarmError) -> http.ApiError:
    """What a client makes of the daemon's response."""
    sent = respond.refusal(error)
    added = {"Reason", "Steps"} if error.advice.steps else set()
    assert json.loads(sent.body).keys() == {"message", *added}
    headers = "".join(f"{name}: {value}\r\n" for name, value in sent.headers.items())
    stream = io.BytesIO(f"HTTP/1.1 {sent.status} -\r\n{headers}\r\n".encode() + sent.body)
    return http._read_error(http.Response(stream, stream))


@pytest.mark.parametrize("code", ErrorCode)
def test_a_code_passes_two_nodes_and_outranks_the_message(code: ErrorCode) -> None:
    error: SwarmError = PreconditionError("update out of sequence").with_code(code)
    for _ in range(2):
        error = raised_by(decode_answer(encode(error_of(1, error))))
    assert receive(error).code is code


@pytest.mark.parametrize("sent", ["of-a-later-version", "x\r\nSet-Cookie: a=b", 7])
def test_an_unknown_code_of_a_peer_becomes_that_of_the_class(sent: str | int) -> None:
    error = raised_by(Error(id=1, code="NotPermittedError", message="no", details={"code": sent}))
    assert receive(error).code is NotPermittedError.code


def test_missing_grants_pass_a_follower() -> None:
    error = NotPermittedError("no")
    error.missing_grants = "bind=/a b/ü\nmanagers"
    assert receive(raised_by(error_of(1, error))).missing_grants == ("bind=/a b/ü", "managers")


STEPS = (
    NextStep("wait until h2 is back"),
    NextStep("go on", ("swarmd", "volume", "accept-loss", "a b"), "it loses rows", loses_data=True),
)
SENTENCES = (
    "no. Wait until h2 is back. To go on (it loses rows), run `swarmd volume accept-loss 'a b'`"
)


def test_steps_pass_two_nodes_and_are_in_the_message_too() -> None:
    error: SwarmError = PreconditionError("no").with_steps(*STEPS)
    for _ in range(2):
        sent = decode_answer(encode(error_of(1, error)))
        assert sent.message == SENTENCES, "for an older node"
        error = raised_by(sent, is_from_manager=True)
    received = receive(error)
    assert received.message == f"rpc error: code = FailedPrecondition desc = {SENTENCES}"
    assert received.advice == ("Error response from daemon: no", STEPS)


@pytest.mark.parametrize("part", [7, "{", "[]", '{"Reason": "no", "Steps": [{"Args": [1]}]}'])
def test_a_peers_malformed_steps_leave_its_sentence(part: str | int) -> None:
    sent = Error(id=1, code="ConflictError", message=SENTENCES, details={"_advice": part})
    assert raised_by(sent, is_from_manager=True).advice == (SENTENCES, ())


def test_a_workers_steps_are_only_its_words() -> None:
    sent = error_of(1, PreconditionError("no").with_steps(*STEPS))
    assert raised_by(sent).advice == (SENTENCES, ())


@pytest.mark.parametrize(
    ("wording", "advice"),
    [("db: {}", ("db: no", STEPS)), ("{}, so it stays", (f"{SENTENCES}, so it stays", ()))],
)
def test_a_wrapper_keeps_the_steps_if_it_ends_with_them(wording: str, advice: object) -> None:
    inner = PreconditionError("no").with_steps(*STEPS)
    outer = SwarmError(wording.format(inner))
    outer.__cause__ = inner
    assert outer.advice == advice


def test_an_error_that_is_its_own_cause_has_its_message() -> None:
    error = SwarmError("no")
    error.__cause__ = error
    assert error.advice == ("no", ())


#: As Docker words them, in part cut short.  The first is from a manager before 0.4.
WITHOUT_CODE = {
    "nobody may call dispatcher.attach": "unknown-call",
    "rpc error: code = Unknown desc = update out of sequence": "out-of-sequence",
    "could not find the system's IP address": "address-needed",
    "invalid join token": "invalid-join-token",
    "A valid join token is necessary to join this cluster": "invalid-join-token",
    "remote CA does not match fingerprint. Expected: 0": "invalid-join-token",
    "The only way to restore a swarm that has lost consensus is": "quorum-at-risk",
    "service page not found": "unknown",
    "secret password was removed from the swarm": "unknown",
}


@pytest.mark.parametrize(("message", "code"), WITHOUT_CODE.items())
def test_a_daemon_without_codes_is_understood_by_its_message(message: str, code: str) -> None:
    forwarded = raised_by(Error(id=1, code="SwarmError", message=message, details={}))
    assert http.ApiError(500, message).code == receive(forwarded).code == code


def test_a_refused_plan_lists_the_missing_grants() -> None:
    answer = {
        "Body": {"message": "no"},
        "Code": "not-permitted",
        "MissingGrants": ["a=b c", "port=80"],
    }
    error = planned._merge_refusals([{"Status": 403, **answer}])
    assert error.missing_grants == ("a=b c", "port=80")
