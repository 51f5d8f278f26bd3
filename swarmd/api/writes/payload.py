"""Decides the writes of secrets and configs, which the code jointly calls payloads.

Docker refuses new data under a name that exists. swarmd instead stores the data as a new revision
of that name, and then updates the services that use the name (`dispatcher.control.revisions`).
`Asked` is a secret or config as a client has sent it.

Source: swarmkit manager/controlapi/secret.go, config.go, common.go.
"""

from collections.abc import Iterator, Sequence

import msgspec

from swarmd.api.cluster import Decide
from swarmd.api.writes.swarm_secrets import why_needed
from swarmd.dispatcher.control.revisions import ahead_since
from swarmd.dispatcher.control.versions import list_versions_in_update
from swarmd.errors import (
    InvalidArgumentError,
    NameInUseError,
    SequenceError,
    UnsupportedError,
)
from swarmd.lib.advice import NextStep
from swarmd.model.ids import RequestID, Version, id_from
from swarmd.model.limits import payload_problem
from swarmd.model.names import NAMESPACE_LABEL, payload_name_problem
from swarmd.model.payload import Payload, PayloadSpec, Secret, has_data, has_same_data
from swarmd.model.service import Service
from swarmd.ports import Crypto, Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutConfig, PutSecret
from swarmd.store.find import check_new, find_payload
from swarmd.store.sequencer import check_version
from swarmd.store.view import View
from swarmd.wire.payload import Asked


def payload_id(kind: Kind, request_id: RequestID) -> str:
    """Return the id of the revision that a request creates."""
    return id_from(kind, request_id)


def check(kind: Kind, asked: Asked) -> None:
    """Validate a new secret or config without the cluster's state; raise for the first problem."""
    if not asked.spec.name:
        raise InvalidArgumentError("name must be provided")
    if problem := payload_name_problem(asked.spec.name):
        raise InvalidArgumentError(problem)
    _check_content(kind, asked, needs_data=not asked.spec.generator)


def check_update(kind: Kind, asked: Asked) -> None:
    """Like `check`, for an update: data is optional, and `update` checks the name."""
    _check_content(kind, asked, needs_data=False)


def _check_content(kind: Kind, requested: Asked, *, needs_data: bool) -> None:
    if kind is Kind.SECRET and requested.driver is not None:
        if not requested.driver.name:
            raise InvalidArgumentError("secret driver must have a name")
        raise UnsupportedError(
            "secret drivers are not supported: create the secret with its data and without a driver"
        )
    if requested.spec.generator and (kind is not Kind.SECRET or requested.spec.templating):
        raise InvalidArgumentError("a config or a template cannot have a generator: remove it")
    problem = payload_problem(kind, len(requested.data))
    if problem and (requested.data or needs_data):
        raise InvalidArgumentError(problem)
    if requested.spec.templating is not None and requested.spec.templating.name != "golang":
        raise InvalidArgumentError("unrecognized template type")


def create(kind: Kind, payload: Payload) -> Decide:
    """Return the write that creates the first revision of a secret or config."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        if view.id_by_name(kind, payload.spec.name) is not None:
            raise NameInUseError(kind, payload.spec.name)
        check_new(view, kind, payload.id)
        return [put(payload)]

    return decide


def update(kind: Kind, reference: str, version: int, wanted: Payload, crypto: Crypto) -> Decide:
    """Return the write that relabels the newest revision, or adds one if data or templating differ.

    If `wanted` has no data, the stored data stays.  The stored templating and generator then stay
    too, unless `wanted` sets them.
    An update that changes nothing writes nothing, so the time of the last change stays.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        newest = _check_up_to_date(view, find_payload(view, kind, reference), version, wanted)
        templating = wanted.spec.templating
        generator = wanted.spec.generator
        if not has_data(wanted):
            templating = templating or newest.spec.templating
            generator = generator or newest.spec.generator
        spec = msgspec.structs.replace(wanted.spec, templating=templating, generator=generator)
        if generator:
            _check_stack(kind, newest.spec, spec)
        is_same = not has_data(wanted) or has_same_data(crypto, newest, wanted)
        if is_same and templating == newest.spec.templating:
            return [] if spec == newest.spec else [put(msgspec.structs.replace(newest, spec=spec))]
        _check_stack(kind, newest.spec, spec)
        if newest.spec.generator and not generator:
            raise InvalidArgumentError(
                f"secret '{spec.name}' is generated, and data may depend on its value, so no "
                f"deployment replaces it. To replace it anyway: swarmd secret update {spec.name} FILE"
            )
        check_new(view, kind, wanted.id)
        revision = msgspec.structs.replace(
            newest if is_same else wanted,
            id=wanted.id,
            spec=spec,
            revision=newest.revision + 1,
            ahead_since=ahead_since(view, newest, now),
        )
        unused = (
            revision_id for revision_id in view.revisions(newest) if not view.users(revision_id)
        )
        return [put(revision), *(Delete(kind=kind, id=revision_id) for revision_id in unused)]

    return decide


def _check_stack(kind: Kind, stored_spec: PayloadSpec, new_spec: PayloadSpec) -> None:
    """Raise InvalidArgumentError if a stack changes the data of an object that is not its own.

    Names can collide: `eu_key` of stack `shop` and `key` of stack `shop_eu` are the same.
    """
    stack = new_spec.labels.get(NAMESPACE_LABEL)
    owning_stack = stored_spec.labels.get(NAMESPACE_LABEL)
    if not stack or stack == owning_stack:
        return
    origin = f"belongs to stack {owning_stack}" if owning_stack else "was not made by a stack"
    raise InvalidArgumentError(
        f"{kind} '{new_spec.name}' {origin}, so stack {stack} cannot change its data: give this "
        "one another name, or declare it as external"
    )


def put(payload: Payload) -> Change:
    """Return the change that writes a secret or config."""
    if isinstance(payload, Secret):
        return PutSecret(record=payload)
    return PutConfig(record=payload)


def _check_up_to_date(view: View, stored: Payload, version: int, new_revision: Payload) -> Payload:
    """Return `stored` if it is the newest revision and the client has seen its version.

    Raises SequenceError otherwise, and InvalidArgumentError if the client changes the name.
    """
    if stored.spec.name != new_revision.spec.name:
        raise InvalidArgumentError("only updates to Labels are allowed")
    if view.newest(stored).id != stored.id:
        raise SequenceError
    check_version(view, stored.meta.spec_version, version)
    return stored


def remove(kind: Kind, reference: str, *, force: bool = False, is_rollback: bool = False) -> Decide:
    """Return the write that removes all revisions of a secret or config, unless a service uses it.

    It also stays while an unfinished update needs it, unless a stack's rollback has begun that update
    in order to get rid of it.  A generated secret needs `force`, because `docker stack rm` would
    delete its only copy.
    """

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        payload = find_payload(view, kind, reference)
        users = sorted(
            {
                service.name
                for service, version in _list_users(view, payload)
                if version == service.spec_version
            }
        )
        if users:
            services = "service" if len(users) == 1 else "services"
            raise InvalidArgumentError(
                f"{kind} '{payload.spec.name}' is in use by the following {services}: "
                f"{', '.join(users)}"
            )
        if not is_rollback:
            _check_updates(view, kind, payload)
        if kind is Kind.SECRET and (why := why_needed(view, payload.spec.name)):
            raise InvalidArgumentError(why)
        if view.newest(payload).spec.generator and not force:
            raise InvalidArgumentError(
                f"secret '{payload.spec.name}' is kept, because it is generated and data may depend "
                "on it. If none does, an administrator can remove it: "
                f"swarmd secret rm --force {payload.spec.name}"
            )
        return [Delete(kind=kind, id=identity) for identity in view.revisions(payload)]

    return decide


def _check_updates(view: View, kind: Kind, payload: Payload) -> None:
    """Raise InvalidArgumentError if an unfinished update needs the payload."""
    for service, version in _list_users(view, payload):
        if version in list_versions_in_update(view, service):
            raise InvalidArgumentError(
                f"{kind} '{payload.spec.name}' is in use by the following service: {service.name}, "
                "whose unfinished update needs it for its old tasks or for a rollback"
            ).with_steps(
                NextStep(
                    "remove it once that update has completed, and see what it waits for",
                    ("swarmd", "service", "explain", service.name),
                )
            )


def _list_users(view: View, payload: Payload) -> Iterator[tuple[Service, Version]]:
    """Yield the versions of existing services that name any revision of the payload."""
    for identity in view.revisions(payload):
        for service_id, version in view.users(identity):
            if service := view.service(service_id):
                yield service, version
