"""Checks that a spec's references to secrets and configs are well formed and exist.

Source: swarmkit manager/controlapi/service.go (validateSecretRefsSpec, checkSecretExistence), moby
daemon/cluster/convert/container.go.
"""

from collections.abc import Iterator

from swarmd.errors import BadRequestError, InvalidArgumentError, UnsupportedError
from swarmd.model.payload import PayloadReference, has_payloads, payload_references
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.store.entry import Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View
from swarmd.wire.payload_files import payload_files

_KINDS = (Kind.SECRET, Kind.CONFIG)


def check_form(spec: ServiceSpec) -> None:
    """Validate the references without the cluster's state, and raise for the first problem."""
    container = spec.task_template.container_spec or ContainerSpec()
    if not (container.secrets or container.configs):
        return
    for config in container.configs:
        if config.file is None and config.runtime is None:
            raise BadRequestError("invalid Config: either File or Runtime should be set")
        if config.file is not None and config.runtime is not None:
            raise BadRequestError("invalid Config: cannot specify both File and Runtime")
        if config.runtime is not None:
            raise UnsupportedError(
                "configs with a runtime target are for Windows' credential specs and not supported: "
                "give the config a file target"
            )
    for kind in _KINDS:
        _check_targets(kind, _list_references(spec, kind))
    # This raises for what Docker accepts but then fails each task for, such as an owner that is not
    # a number.
    payload_files(container)


def _check_targets(kind: Kind, references: Iterator[PayloadReference]) -> None:
    """Refuse malformed references, and two references of one kind with the same target file."""
    names_by_target: dict[str, str] = {}
    for reference in references:
        if not reference.id or not reference.name:
            raise InvalidArgumentError(f"malformed {kind} reference")
        if reference.file is None:
            raise InvalidArgumentError(f"malformed {kind} reference, no target provided")
        target = reference.file.name
        if not target:
            raise InvalidArgumentError(
                f"malformed file {kind} reference, invalid target file name provided"
            )
        if target in names_by_target:
            raise InvalidArgumentError(
                f"{kind} references '{names_by_target[target]}' and '{reference.name}' have a conflicting target: "
                f"'{target}'"
            )
        names_by_target[target] = reference.name


def check_there(view: View, spec: ServiceSpec) -> None:
    """Raise unless each referenced secret and config exists with the given id and name."""
    if not has_payloads(spec):
        return
    for kind in _KINDS:
        missing = []
        for reference in _list_references(spec, kind):
            payload = ROW_OF[kind].find(view, reference.id)
            if payload is None or payload.spec.name != reference.name:
                missing.append(reference.name)
        if missing:
            nouns = kind if len(missing) == 1 else f"{kind}s"
            raise InvalidArgumentError(f"{nouns} not found: {', '.join(missing)}")


def _list_references(spec: ServiceSpec, kind: Kind) -> Iterator[PayloadReference]:
    references = payload_references(spec.task_template.container_spec)
    return (reference for reference in references if reference.kind == kind)
