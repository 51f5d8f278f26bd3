"""Computes the paths, contents and mounts of a container's secrets and configs (*payloads*).

It does no I/O.  A task's files are in one folder in the node's memory.  Each file has a mount of
its own, so that the image, volumes and other files can be beside it: nothing can be added to a
folder that is mounted read-only.  The engine's request holds only paths, and no data.

Source: moby container/container_unix.go, daemon/container_operations_unix.go.
"""

import posixpath
from collections.abc import Mapping, Sequence

from swarmd.errors import InvalidArgumentError
from swarmd.lib.gotemplate.values import Struct
from swarmd.model.assignment import PayloadData
from swarmd.model.base import Record
from swarmd.model.payload import payload_references
from swarmd.model.spec import ContainerSpec, FileTarget, Mount
from swarmd.wire.templates import TemplateError, expand_payload

#: Where secrets with a relative target are.
SECRETS_FOLDER = "/run/secrets"

#: The only template driver.
TEMPLATING = "golang"


class PayloadFile(Record, frozen=True, kw_only=True):
    """A secret or config that a container gets as a file."""

    #: secret | config
    kind: str
    id: str
    #: The name of the secret or config.
    name: str
    #: The target as the spec has it.  Templates refer to the file by this name.
    target_name: str
    #: The absolute path in the container.
    target: str
    #: its name in the task's folder
    stored_as: str
    uid: int
    gid: int
    mode: int


def payload_files(container: ContainerSpec) -> tuple[PayloadFile, ...]:
    """Return a container's secret and config files.

    Raises InvalidArgumentError for an invalid target or owner.

    References without a file are for the engine (Windows' credential specs).
    """
    files_by_target: dict[str, PayloadFile] = {}
    for number, (kind, payload_id, name, file) in enumerate(payload_references(container)):
        if file is None:
            continue
        payload_file = _payload_file(kind, payload_id, name, file, number)
        other = files_by_target.setdefault(payload_file.target, payload_file)
        if other is not payload_file:
            raise InvalidArgumentError(
                f"{other.kind} {other.name} and {kind} {name} have the same target "
                f"{payload_file.target}: give one of them another"
            )
    for payload_file in files_by_target.values():
        _check_folders(payload_file, files_by_target)
    return tuple(files_by_target.values())


def _check_folders(file: PayloadFile, files_by_target: Mapping[str, PayloadFile]) -> None:
    """Raise InvalidArgumentError if a folder above the file is also the target of a file."""
    folder = posixpath.dirname(file.target)
    while folder not in files_by_target and folder != "/":
        folder = posixpath.dirname(folder)
    if folder != "/":
        other = files_by_target[folder]
        raise InvalidArgumentError(
            f"{file.kind} {file.name} has the target {file.target}, but {folder} is the target of "
            f"{other.kind} {other.name}: give one of them another target"
        )


def payload_mounts(container: ContainerSpec, folder: str) -> tuple[Mount, ...]:
    """Return the mounts that bring the files in `folder` to their targets."""
    return tuple(
        Mount(type="bind", source=f"{folder}/{file.stored_as}", target=file.target, read_only=True)
        for file in payload_files(container)
    )


def contents(
    files: Sequence[PayloadFile],
    payloads: Sequence[PayloadData],
    fields: Struct,
    env: Sequence[str],
) -> Sequence[bytes]:
    """Return the content of each file, with its templates expanded.

    `fields` are the task's values for templates.  Expanding one file may take up to a second.
    Raises InvalidArgumentError, which names the file that cannot be expanded and shows no secret.
    """
    data_by_kind: dict[str, dict[str, bytes]] = {"secret": {}, "config": {}}
    for file, payload in zip(files, payloads, strict=True):
        data_by_kind[file.kind][file.target_name] = payload.data
    return [
        _expand_template(file, payload, fields, data_by_kind, env)
        if payload.templating
        else payload.data
        for file, payload in zip(files, payloads, strict=True)
    ]


def _expand_template(
    file: PayloadFile,
    payload: PayloadData,
    fields: Struct,
    data_by_kind: Mapping[str, Mapping[str, bytes]],
    env: Sequence[str],
) -> bytes:
    if payload.templating != TEMPLATING:
        raise InvalidArgumentError(
            f"{file.kind} {file.name} is a template for {payload.templating}, which swarmd does not "
            f"know: create one with the template driver {TEMPLATING}"
        )
    is_secret = file.kind == "secret"
    try:
        return expand_payload(
            payload.data,
            fields,
            data_by_kind["secret"],
            data_by_kind["config"],
            env,
            is_secret=is_secret,
        ).data
    except TemplateError as error:
        problem = f"expanding {file.kind} {file.name} failed: {error}"
    # This is raised outside `except`, so that it has no chained exception that a log could print.
    raise InvalidArgumentError(problem)


def _payload_file(
    kind: str, payload_id: str, name: str, file: FileTarget, number: int
) -> PayloadFile:
    base = SECRETS_FOLDER if kind == "secret" else "/"
    target = "/" + posixpath.normpath(posixpath.join(base, file.name)).lstrip("/")
    if not file.name or target == "/":
        raise InvalidArgumentError(f"{kind} {name} has no target: give it a file name")
    if not (file.uid.isdecimal() and file.gid.isdecimal()):
        raise InvalidArgumentError(
            f"{kind} {name}: UID {file.uid!r} and GID {file.gid!r} have to be numbers"
        )
    return PayloadFile(
        kind=kind,
        id=payload_id,
        name=name or payload_id,
        target_name=file.name,
        target=target,
        stored_as=str(number),
        uid=int(file.uid),
        gid=int(file.gid),
        mode=file.mode & 0o777,
    )
