"""`/swarmd/receivers`: manages the addresses that are notified of the swarm's problems.

An address is a URL that may contain a credential, so no response includes it. A receiver with a
`heartbeat` gets a message at that interval, so that an outside monitor notices the swarm's silence.
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError, NotFoundError, UnavailableError
from swarmd.health.notify.addresses import address_of, sealed
from swarmd.health.notify.messages import trial
from swarmd.lib.golang import duration_text
from swarmd.lib.redact import redacted
from swarmd.model.cluster import HOUR
from swarmd.model.ids import id_from
from swarmd.model.payload import KEY_BYTES
from swarmd.model.reason import Cause, Reason
from swarmd.model.receiver import Receiver, Severity
from swarmd.model.spec import SECOND
from swarmd.ports import Crypto, Seconds, Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutReceiver
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

MAX_RECEIVERS = 20
_MAX_ADDRESS_CHARS = 4096
_MAX_PREFIX_CHARS = 60
_MAX_STACK_CHARS = 255
_MAX_STACKS = 100
_MAX_LOG_LINES = 50
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")
_MIN_HEARTBEAT = 10 * SECOND
_MAX_HEARTBEAT = 24 * HOUR
_LONGEST_MUTE = 30 * 24 * HOUR
#: This is shorter than the timeout of a request.
_ANSWER_TIMEOUT_S: Seconds = 17.0


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    name: str = ""
    address: str = ""
    severity: Severity = Severity.WARNING
    stacks: Annotated[tuple[str, ...], msgspec.Meta(max_length=_MAX_STACKS)] = ()
    log_lines: int = 0
    heartbeat: int = 0
    prefix: str = "swarmd"

    def __repr__(self) -> str:
        return redacted(self, "address")


class _Mute(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    #: The receivers to mute. Without names, all are muted.
    names: tuple[str, ...] = ()
    #: The duration in nanoseconds. A duration of 0 ends a mute.
    duration: int = 0


class Receivers:
    """The handlers of receivers."""

    def __init__(self, crypto: Crypto) -> None:
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {
            "receiver_list": _list,
            "receiver_create": self._create,
            "receiver_test": self._test,
            "receiver_mute": _mute,
            "receiver_remove": _remove,
        }

    async def _create(self, call: Call) -> Response:
        """Store a receiver.  It takes over the incidents of one with the same name."""
        body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
        _check_form(body)
        _check_room(call.view, body.name)
        try:
            async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                service = await call.cluster.notifier.check(body.address)
        except (UnavailableError, TimeoutError) as error:
            why = str(error) or "the leader could not check it in time"
            raise BadRequestError(f"the address is not stored: {why}") from error
        settings = {
            field: value
            for field, value in msgspec.structs.asdict(body).items()
            if field != "address"
        }
        identity = id_from(Kind.RECEIVER, call.request_id)
        key = call.cluster.token(KEY_BYTES)
        receiver = Receiver(id=identity, key=key, service=service, **settings)
        receiver = sealed(self._crypto, receiver, body.address)

        def decide(view: View, _now: Timestamp) -> Sequence[Change]:
            _check_room(view, body.name)
            old = _find_by_name(view, body.name)
            new = receiver
            if old and not new.heartbeat:
                new = replace(new, muted_until=old.muted_until)
                if _may_inherit_incidents(new, old):
                    new = replace(new, incidents=old.incidents, outbox=old.outbox)
            summary = f"{'changed' if old else 'added'} the receiver {body.name} ({service})"
            removals = [Delete(kind=Kind.RECEIVER, id=old.id)] if old else []
            return [*removals, PutReceiver(record=new, reason=Reason(Cause.RECEIVER, summary))]

        await call.write(decide)
        return respond.json({"Name": body.name, "Service": service})

    async def _test(self, call: Call) -> Response:
        """Send a message now (204), even if the receiver is muted."""
        receiver = _require_receiver(call.view, call.request.params["id"])
        try:
            async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                address = address_of(self._crypto, receiver)
                await call.cluster.notifier.send(address, trial(receiver))
        except (UnavailableError, TimeoutError) as error:
            why = str(error) or f"it did not answer within {_ANSWER_TIMEOUT_S:.0f} s"
            raise ConflictError(f"the leader could not reach {receiver.name}: {why}") from error
        return respond.empty(204)


def _may_inherit_incidents(new: Receiver, old: Receiver) -> bool:
    """Return whether `new` watches all stacks that `old` was told of."""
    return not new.stacks or (bool(old.stacks) and {*old.stacks} <= {*new.stacks})


def _check_form(body: _Body) -> None:
    if not _NAME.fullmatch(body.name):
        raise BadRequestError("a receiver's name has at most 63 letters, digits and _.-")
    is_url = "://" in body.address and body.address.isprintable() and " " not in body.address
    if not is_url or len(body.address) > _MAX_ADDRESS_CHARS:
        raise BadRequestError(
            f"an address is one URL of at most {_MAX_ADDRESS_CHARS} characters, such as "
            "ntfys://ntfy.example.com/topic; write a space as %20"
        )
    if not 0 < len(body.prefix) <= _MAX_PREFIX_CHARS or not body.prefix.isprintable():
        raise BadRequestError(f"a prefix has 1 to {_MAX_PREFIX_CHARS} printable characters")
    if not all(0 < len(stack) <= _MAX_STACK_CHARS and stack.isprintable() for stack in body.stacks):
        raise BadRequestError(f"a stack's name has 1 to {_MAX_STACK_CHARS} printable characters")
    if not 0 <= body.log_lines <= _MAX_LOG_LINES:
        raise BadRequestError(f"a message has 0 to {_MAX_LOG_LINES} log lines")
    if body.heartbeat and not _MIN_HEARTBEAT <= body.heartbeat <= _MAX_HEARTBEAT:
        raise BadRequestError("the period of a heartbeat is between 10s and 24h")
    if body.heartbeat and (body.stacks or body.log_lines or body.severity is not Severity.WARNING):
        raise BadRequestError("a heartbeat has no filters and no log lines: add a second receiver")


def _check_room(view: View, name: str) -> None:
    if _find_by_name(view, name) is None and len(view.receivers()) >= MAX_RECEIVERS:
        raise ConflictError(f"a swarm has at most {MAX_RECEIVERS} receivers: remove one first")


def _find_by_name(view: View, name: str) -> Receiver | None:
    return next((receiver for receiver in view.receivers().values() if receiver.name == name), None)


def _require_receiver(view: View, name: str) -> Receiver:
    if (receiver := _find_by_name(view, name)) is None:
        raise NotFoundError("receiver", name)
    return receiver


async def _list(call: Call) -> Response:
    """Respond with all receivers, sorted by name."""
    now = await call.time()
    return respond.json(
        [
            {
                "Name": receiver.name,
                "Service": receiver.service,
                "Severity": receiver.severity,
                "Stacks": receiver.stacks,
                "LogLines": receiver.log_lines,
                "Heartbeat": receiver.heartbeat,
                "Prefix": receiver.prefix,
                "MutedUntil": rfc3339(receiver.muted_until) if now < receiver.muted_until else "",
                "Incidents": len(receiver.incidents),
                "Waiting": len(receiver.outbox),
                "Problem": receiver.problem,
            }
            for receiver in sorted(
                call.view.receivers().values(), key=lambda receiver: receiver.name
            )
        ]
    )


async def _mute(call: Call) -> Response:
    """Hold messages back for a time.  Heartbeats go on."""
    body = read_json(call.request, msgspec.json.Decoder(_Mute).decode, _Mute())
    if not 0 <= body.duration <= _LONGEST_MUTE:
        raise BadRequestError("a mute lasts at most 30 days: remove the receiver instead")

    def select_receivers(view: View) -> list[Receiver]:
        named = {name: _require_receiver(view, name) for name in body.names}.values()
        if heartbeats := [receiver.name for receiver in named if receiver.heartbeat]:
            raise BadRequestError(
                f"{heartbeats[0]} is a heartbeat, whose silence is an alarm: pause its check instead"
            )
        return [
            receiver for receiver in named or view.receivers().values() if not receiver.heartbeat
        ]

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        def change(receiver: Receiver) -> Change:
            summary = f"muted the receiver {receiver.name} for {duration_text(body.duration)}"
            summary = summary if body.duration else f"unmuted the receiver {receiver.name}"
            record = replace(receiver, muted_until=now + body.duration if body.duration else 0)
            return PutReceiver(record=record, reason=Reason(Cause.RECEIVER, summary))

        return list(map(change, select_receivers(view)))

    await call.write(decide)
    return respond.json(
        {"Names": sorted(receiver.name for receiver in select_receivers(call.view))}
    )


async def _remove(call: Call) -> Response:
    """Remove a receiver (204), with the messages that wait for it."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        receiver = _require_receiver(view, call.request.params["id"])
        reason = Reason(Cause.RECEIVER, f"removed the receiver {receiver.name}")
        return [Delete(kind=Kind.RECEIVER, id=receiver.id, reason=reason)]

    await call.write(decide)
    return respond.empty(204)
