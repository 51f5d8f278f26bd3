"""Plans the API calls that make a stack match its files.

Order: services that are no longer wanted go first, because they hold names and ports; then
networks, secrets and configs, which services need; then services, dependencies first.  A network is
never changed.  All else is always updated: the server, which fills in defaults and knows the data
of secrets, knows best whether that changes anything, and leaves the tasks alone if it does not.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from swarmd.compose.convert import IMAGE_LABEL, StackSpecs
from swarmd.compose.document import Json
from swarmd.compose.networks import creation_of
from swarmd.compose.payloads import Kind, StackPayloads
from swarmd.errors import InvalidArgumentError
from swarmd.model.generators import JWT_PREFIX
from swarmd.model.names import NAMESPACE_LABEL, PREDEFINED_NETWORKS
from swarmd.model.settings import FOLLOW_IMAGE, ONE_OFF

RESOLVE_IMAGE = ("always", "changed", "never")


@dataclass(frozen=True, slots=True)
class CreateNetwork:
    """POST /networks/create."""

    name: str
    body: Mapping[str, Json]


@dataclass(frozen=True, slots=True)
class CreatePayload:
    """POST /secrets/create or /configs/create."""

    kind: Kind
    name: str
    spec: Mapping[str, Json] = field(repr=False)


@dataclass(frozen=True, slots=True)
class UpdatePayload:
    """POST /secrets/{id}/update?version= or the same of a config."""

    kind: Kind
    id: str
    version: int
    name: str
    spec: Mapping[str, Json] = field(repr=False)


@dataclass(frozen=True, slots=True)
class CreateService:
    """POST /services/create.  With `resolves_image`, the image's digest is looked up first."""

    name: str
    spec: Mapping[str, Json]
    resolves_image: bool


@dataclass(frozen=True, slots=True)
class UpdateService:
    """POST /services/{id}/update?version=.  `resolves_image` is as in `CreateService`."""

    id: str
    version: int
    name: str
    spec: Mapping[str, Json]
    resolves_image: bool
    #: the deployed service follows its tag
    is_followed: bool = False


@dataclass(frozen=True, slots=True)
class RemoveService:
    """DELETE /services/{id}."""

    id: str
    name: str


Operation: TypeAlias = (
    CreateNetwork | CreatePayload | UpdatePayload | CreateService | UpdateService | RemoveService
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Existing:
    """The objects that the API lists.

    Must include those that the stack names; may include others.
    """

    services: Sequence[Mapping[str, Json]]
    networks: Sequence[Mapping[str, Json]]
    secrets: Sequence[Mapping[str, Json]]
    configs: Sequence[Mapping[str, Json]]


def stack_plan(
    specs: StackSpecs, existing: Existing, *, prune: bool, resolve_image: str
) -> tuple[Operation, ...]:
    """The operations, in the order in which they are to be carried out.

    `resolve_image`: `always` asks the registry for each image, `changed` for those written
    otherwise than at the last deployment, `never` for none; an image that is not asked for and
    reads as before keeps its digest.  Nothing is removed without `prune`, and no service that the
    files have.  Raises ComposeError if
    something external is missing.
    """
    if resolve_image not in RESOLVE_IMAGE:
        raise InvalidArgumentError(f"Invalid option {resolve_image} for flag --resolve-image")
    _check_networks(specs, existing.networks)
    payloads = [
        *_payloads(specs.secrets, existing.secrets),
        *_payloads(specs.configs, existing.configs),
    ]
    tokens = [payload for payload in payloads if _is_token(payload)]
    payloads = [payload for payload in payloads if not _is_token(payload)]
    services = {
        _text(service, "Spec", "Name"): service
        for service in existing.services
        if _text(service, "Spec", "Labels", NAMESPACE_LABEL) == specs.stack
    }
    networks = {
        _text(network, "Name")
        for network in existing.networks
        if _text(network, "Labels", NAMESPACE_LABEL) == specs.stack
    }
    return (
        *_updates(payloads, specs.stack, [*existing.secrets, *existing.configs]),
        *_removals(specs, services if prune else {}),
        *(
            CreateNetwork(name, specs.networks[name])
            for name in specs.networks
            if name not in networks
        ),
        *(payload for payload in payloads if isinstance(payload, CreatePayload)),
        *tokens,  # after the secrets that sign them
        *(
            _deployment(name, spec, services.get(name), resolve_image, is_compose=specs.is_compose)
            for name, spec in specs.services.items()
        ),
    )


def _is_token(payload: CreatePayload | UpdatePayload) -> bool:
    return _text(payload.spec, "Generator").startswith(JWT_PREFIX)


def _updates(
    payloads: Sequence[CreatePayload | UpdatePayload],
    stack: str,
    existing: Sequence[Mapping[str, Json]],
) -> list[UpdatePayload]:
    """New data, first that for what others made: the cluster may refuse it, and then nothing is done."""
    own = {
        _text(payload, "ID")
        for payload in existing
        if _text(payload, "Spec", "Labels", NAMESPACE_LABEL) == stack
    }
    updates = [payload for payload in payloads if isinstance(payload, UpdatePayload)]
    return sorted(updates, key=lambda update: update.id in own)


def _payloads(
    wanted: StackPayloads, existing: Sequence[Mapping[str, Json]]
) -> list[CreatePayload | UpdatePayload]:
    """Raises ComposeError if an external one is missing."""
    kind = wanted.kind
    known = {_text(payload, "Spec", "Name"): payload for payload in existing}
    for name, at in wanted.external.items():
        if name not in known:
            raise at.error(
                f'{kind} "{name}" is declared as external, but could not be found. You need to '
                f"create it before the stack is deployed: swarmd {kind} create {name} FILE"
            )
    return [
        UpdatePayload(kind, _text(known[name], "ID"), _version(known[name]), name, spec)
        if name in known
        else CreatePayload(kind, name, spec)
        for name, spec in wanted.specs.items()
    ]


def _check_networks(specs: StackSpecs, existing: Sequence[Mapping[str, Json]]) -> None:
    """Docker's texts; a name may be taken in several scopes."""
    scopes: dict[str, list[str]] = {}
    for network in existing:
        scopes.setdefault(_text(network, "Name"), []).append(_text(network, "Scope"))
    for name, at in specs.external_networks.items():
        found = scopes.get(name, [])
        if name in PREDEFINED_NETWORKS or "swarm" in found:
            continue
        declared = f'network "{name}" is declared as external, but '
        if not found:
            raise at.error(
                f"{declared}could not be found. You need to create a swarm-scoped network "
                f"before the stack is deployed: {creation_of(name)}"
            )
        raise at.error(f'{declared}it is not in the right scope: "{found[0]}" instead of "swarm"')


def _removals(specs: StackSpecs, services: Mapping[str, Mapping[str, Json]]) -> list[RemoveService]:
    unwanted = sorted(services.keys() - specs.services.keys() - set(specs.left_out))
    return [
        RemoveService(_text(services[name], "ID"), name)
        for name in unwanted
        if _text(services[name], "Spec", "Labels", ONE_OFF) != "yes"  # its command may still run
    ]


def _deployment(
    name: str,
    spec: Mapping[str, Json],
    existing: Mapping[str, Json] | None,
    resolve_image: str,
    *,
    is_compose: bool,
) -> CreateService | UpdateService:
    if existing is None:
        return CreateService(name, spec, resolves_image=resolve_image != "never")
    is_same = _text(spec, "Labels", IMAGE_LABEL) == _text(existing, "Spec", "Labels", IMAGE_LABEL)
    resolves_image = resolve_image == "always" or (resolve_image == "changed" and not is_same)
    deployed = _at(existing, "Spec", "TaskTemplate")
    kept: dict[str, Json] = {"ForceUpdate": _at(deployed, "ForceUpdate") or 0}
    if is_same and not resolves_image:
        image = _text(deployed, "ContainerSpec", "Image")
        kept["ContainerSpec"] = {**_mapping(spec, "TaskTemplate", "ContainerSpec"), "Image": image}
        if is_compose and (platforms := _at(deployed, "Placement", "Platforms")):
            kept["Placement"] = {
                **_mapping(spec, "TaskTemplate", "Placement"),
                "Platforms": platforms,
            }
    template = {**_mapping(spec, "TaskTemplate"), **kept}
    return UpdateService(
        id=_text(existing, "ID"),
        version=_version(existing),
        name=name,
        spec={**spec, "TaskTemplate": template},
        resolves_image=resolves_image,
        is_followed=bool(_text(existing, "Spec", "Labels", FOLLOW_IMAGE)),
    )


def _version(existing: Mapping[str, Json]) -> int:
    return int(_text(existing, "Version", "Index"))


def _at(value: Json, *path: str) -> Json:
    """What stands at a path of an answer, or None."""
    for key in path:
        if not isinstance(value, Mapping):
            return None
        value = value.get(key)
    return value


def _text(value: Json, *path: str) -> str:
    found = _at(value, *path)
    return "" if found is None else str(found)


def _mapping(value: Json, *path: str) -> Mapping[str, Json]:
    found = _at(value, *path)
    return found if isinstance(found, Mapping) else {}
