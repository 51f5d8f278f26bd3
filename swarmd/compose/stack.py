"""Plans the API calls that make a stack match its files.  A *payload* is a secret or a config.

Existing secrets and configs are updated first, because the cluster may refuse that.  Next, unwanted
services are removed, because they hold names and ports.  Then come the new networks, secrets and
configs, and then the services, with dependencies first.  A generated JWT is created or updated only
after the other secrets, because one of them signs it.

A network is never changed.  Every other object is always updated.  The server fills in defaults and
knows the data of secrets, so only it can tell whether an update changes anything, and it leaves the
tasks alone if it does not.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL, StackSpecs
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
    body: api.Network


@dataclass(frozen=True, slots=True)
class CreatePayload:
    """POST /secrets/create or /configs/create."""

    kind: Kind
    name: str
    spec: api.PayloadSpec = field(repr=False)


@dataclass(frozen=True, slots=True)
class UpdatePayload:
    """POST /secrets/{id}/update?version= or /configs/{id}/update?version=."""

    kind: Kind
    id: str
    version: int
    name: str
    spec: api.PayloadSpec = field(repr=False)


@dataclass(frozen=True, slots=True)
class CreateService:
    """POST /services/create.  With `resolves_image`, the image's digest is looked up first."""

    name: str
    spec: api.ServiceSpec
    resolves_image: bool


@dataclass(frozen=True, slots=True)
class UpdateService:
    """POST /services/{id}/update?version=.  `resolves_image` is as in `CreateService`."""

    id: str
    version: int
    name: str
    spec: api.ServiceSpec
    resolves_image: bool
    #: Whether the deployed service is updated automatically when its tag gets a new image.
    is_followed: bool = False


@dataclass(frozen=True, slots=True)
class RemoveService:
    """DELETE /services/{id}."""

    id: str
    name: str


type Operation = (
    CreateNetwork | CreatePayload | UpdatePayload | CreateService | UpdateService | RemoveService
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Existing:
    """The objects that the API lists.

    Must include those that the stack names; may include others.
    """

    services: Sequence[api.Service]
    networks: Sequence[api.Network]
    secrets: Sequence[api.Payload]
    configs: Sequence[api.Payload]


def stack_plan(
    specs: StackSpecs, existing: Existing, *, prune: bool, resolve_image: str
) -> tuple[Operation, ...]:
    """Return the operations, in the order in which they must be carried out.

    `resolve_image` says which images are looked up in the registry: `always` means all, `never`
    none, and `changed` those that are written differently than at the last deployment.  An image
    that is not looked up and is written as before keeps its digest.

    Services are removed only with `prune`, and never if the files have them.  Raises ComposeError
    if an external object is missing.
    """
    if resolve_image not in RESOLVE_IMAGE:
        raise InvalidArgumentError(f"Invalid option {resolve_image} for flag --resolve-image")
    _check_networks(specs, existing.networks)
    payloads = [
        *_plan_payloads(specs.secrets, existing.secrets),
        *_plan_payloads(specs.configs, existing.configs),
    ]
    tokens = [payload for payload in payloads if _is_generated_jwt(payload)]
    payloads = [payload for payload in payloads if not _is_generated_jwt(payload)]
    services = {
        service["Spec"]["Name"]: service
        for service in existing.services
        if _get_label(service["Spec"], NAMESPACE_LABEL) == specs.stack
    }
    networks = {
        network["Name"]
        for network in existing.networks
        if (network.get("Labels") or {}).get(NAMESPACE_LABEL) == specs.stack
    }
    return (
        *_order_updates(payloads, specs.stack, [*existing.secrets, *existing.configs]),
        *_plan_removals(specs, services if prune else {}),
        *(
            CreateNetwork(name, specs.networks[name])
            for name in specs.networks
            if name not in networks
        ),
        *(payload for payload in payloads if isinstance(payload, CreatePayload)),
        *tokens,  # after the secrets that sign them
        *(
            _plan_service(
                name, spec, services.get(name), resolve_image, is_compose=specs.is_compose
            )
            for name, spec in specs.services.items()
        ),
    )


def _is_generated_jwt(payload: CreatePayload | UpdatePayload) -> bool:
    return payload.spec.get("Generator", "").startswith(JWT_PREFIX)


def _order_updates(
    payloads: Sequence[CreatePayload | UpdatePayload],
    stack: str,
    existing: Sequence[api.Payload],
) -> list[UpdatePayload]:
    """Return the updates of secrets and configs, with those that the stack does not own first.

    The cluster may refuse to update a secret or config that the stack does not own.  It is better
    to learn that before anything else has been changed.
    """
    stack_ids = {
        payload["ID"]
        for payload in existing
        if _get_label(payload["Spec"], NAMESPACE_LABEL) == stack
    }
    updates = [payload for payload in payloads if isinstance(payload, UpdatePayload)]
    return sorted(updates, key=lambda update: update.id in stack_ids)


def _plan_payloads(
    wanted: StackPayloads, existing: Sequence[api.Payload]
) -> list[CreatePayload | UpdatePayload]:
    """Plan to create or update each secret or config.

    Raises ComposeError if one that is declared as external does not exist.
    """
    kind = wanted.kind
    existing_by_name = {payload["Spec"]["Name"]: payload for payload in existing}
    for name, at in wanted.external.items():
        if name not in existing_by_name:
            raise at.error(
                f'{kind} "{name}" is declared as external, but could not be found. You need to '
                f"create it before the stack is deployed: swarmd {kind} create {name} FILE"
            )
    return [
        UpdatePayload(
            kind,
            existing_by_name[name]["ID"],
            existing_by_name[name]["Version"]["Index"],
            name,
            spec,
        )
        if name in existing_by_name
        else CreatePayload(kind, name, spec)
        for name, spec in wanted.specs.items()
    ]


def _check_networks(specs: StackSpecs, existing: Sequence[api.Network]) -> None:
    """Refuse a missing external network, in Docker's words.  A name may exist in several scopes."""
    scopes: dict[str, list[str]] = {}
    for network in existing:
        scopes.setdefault(network["Name"], []).append(network.get("Scope", ""))
    for name, at in specs.external_networks.items():
        existing_scopes = scopes.get(name, [])
        if name in PREDEFINED_NETWORKS or "swarm" in existing_scopes:
            continue
        prefix = f'network "{name}" is declared as external, but '
        if not existing_scopes:
            raise at.error(
                f"{prefix}could not be found. You need to create a swarm-scoped network "
                f"before the stack is deployed: {creation_of(name)}"
            )
        problem = f'{prefix}it is not in the right scope: "{existing_scopes[0]}" instead of "swarm"'
        if specs.is_compose:
            problem += (
                ". The swarm shares a bridge once `swarmd up --take-over` has moved one of its "
                "projects in. Otherwise create a network of the swarm, and give its `name` here"
            )
        raise at.error(problem)


def _plan_removals(specs: StackSpecs, services: Mapping[str, api.Service]) -> list[RemoveService]:
    names_in_files = {*specs.services, *specs.left_out}
    unwanted = sorted(services.keys() - names_in_files)
    # A one-off service is kept, because its command may still be running.
    return [
        RemoveService(services[name]["ID"], name)
        for name in unwanted
        if _get_label(services[name]["Spec"], ONE_OFF) != "yes"
    ]


def _plan_service(
    name: str,
    spec: api.ServiceSpec,
    existing: api.Service | None,
    resolve_image: str,
    *,
    is_compose: bool,
) -> CreateService | UpdateService:
    if existing is None:
        return CreateService(name, spec, resolves_image=resolve_image != "never")
    is_same_image = _get_label(spec, IMAGE_LABEL) == _get_label(existing["Spec"], IMAGE_LABEL)
    resolves_image = resolve_image == "always" or (resolve_image == "changed" and not is_same_image)
    deployed = existing["Spec"].get("TaskTemplate", {})
    template = spec["TaskTemplate"].copy()
    template["ForceUpdate"] = deployed.get("ForceUpdate") or 0
    if is_same_image and not resolves_image:
        image = deployed.get("ContainerSpec", {}).get("Image", "")
        template["ContainerSpec"] = {**template["ContainerSpec"], "Image": image}
        if is_compose and (platforms := deployed.get("Placement", {}).get("Platforms")):
            template["Placement"] = {**template.get("Placement", {}), "Platforms": platforms}
    return UpdateService(
        id=existing["ID"],
        version=existing["Version"]["Index"],
        name=name,
        spec={**spec, "TaskTemplate": template},
        resolves_image=resolves_image,
        is_followed=bool(_get_label(existing["Spec"], FOLLOW_IMAGE)),
    )


def _get_label(spec: api.ServiceSpec | api.PayloadSpec, label: str) -> str:
    return (spec.get("Labels") or {}).get(label, "")
