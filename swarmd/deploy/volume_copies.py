"""Imports an archive into a volume of any node, and exports one, through a manager's API."""

import contextlib
import dataclasses
import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import cast

from swarmd.client.http import ApiError, Client, Json
from swarmd.client.operations import OPERATIONS, followed
from swarmd.client.polling import Deadline, pause, poll
from swarmd.deploy.answers import Operation
from swarmd.deploy.tar_streams import TarStream
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.printable import in_values
from swarmd.model.storage.operation import KEPT_SUFFIX

_PROGRESS_INTERVAL_S = 1.0

#: Called with the operation, as the API lists it, while it is open.
OnProgress = Callable[[Operation], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A volume, as `POST /swarmd/operations` names it (docs/reference/api.md)."""

    #: The name of a slot (one replica, such as `db.1`), a service or a volume.
    slot: str
    #: The volume's name, or its mount's target.  It may be empty if the service has only one
    #: volume.
    volume: str = ""
    node: str = ""
    #: Whether no service mounts the volume yet.  `slot` then names the replica that will mount it,
    #: and the volume is created on that replica's node.
    is_undeployed: bool = False
    #: the placement constraints of the services that will mount it
    constraints: Sequence[str] = ()


def import_volume(
    client: Client,
    target: Target,
    source: TarStream,
    on_progress: OnProgress,
    *,
    replace: bool = False,
) -> Operation:
    """Import an archive into the volume atomically, and return the finished operation.

    With `replace`, the volume may already have files, which are then kept in another volume.
    Tasks that mount the volume stop while the new data is put in place.  Raises SwarmError.
    """
    request = {"Action": "import", "Replace": replace, "SizeBytes": source.size_bytes}
    transfer = _Transfer(client, target, request, on_progress)
    return transfer.run(lambda url: client.post(url, transfer.watch(source.chunks)))


def export_volume(
    client: Client,
    target: Target,
    write: Callable[[bytes], object],
    on_progress: OnProgress,
    *,
    is_live: bool = False,
) -> Operation:
    """Write the volume as a tar archive, and return the ended operation.

    Tasks that mount it stop meanwhile, unless `is_live`.  Raises SwarmError, or what `write` raises.
    """
    request = {"Action": "export", "Mode": "live" if is_live else "stopped"}
    transfer = _Transfer(client, _locate_kept_copy(client, target), request, on_progress)

    def download(url: str) -> None:
        for chunk in transfer.watch(client.call("GET", url).chunks()):
            write(chunk)

    return transfer.run(download)


def _locate_kept_copy(client: Client, target: Target) -> Target:
    """Add the node to a target such as NAME-before-TIME, if only one node has that volume.

    Such a volume is an old copy that was set aside.  Without a node, the leader would look on the
    node that has the service's data now, and the data may have moved since.
    """
    if target.node or not KEPT_SUFFIX.search(target.slot):
        return target
    volumes = client.get("/swarmd/volumes")["Volumes"]
    node_ids = [volume["NodeID"] for volume in volumes if volume["Name"] == target.slot]
    return dataclasses.replace(target, node=node_ids[0]) if len(node_ids) == 1 else target


class _Transfer:
    """Queues one import or export, and monitors it while the archive is transferred."""

    def __init__(
        self, client: Client, target: Target, request: Json, on_progress: OnProgress
    ) -> None:
        self._client = client
        self._on_progress = on_progress
        request = request | {
            "Slot": target.slot,
            "Volume": target.volume,
            "Node": target.node,
            "Undeployed": target.is_undeployed,
            "Constraints": list(target.constraints),
        }
        self._id = json.loads(client.call("POST", OPERATIONS, body=request).read())["ID"]

    def run(self, transfer: Callable[[str], object]) -> Operation:
        """Call `transfer` with the archive's URL when the operation has begun, and wait for its end."""
        try:
            states = poll(self._fetch_operation, advice="Nothing was copied: run the command again")
            operation = next(state for state in states if state["Phase"] != "queued")
            try:
                transfer(f"{OPERATIONS}/{self._id}/archive")
            except (ApiError, UnavailableError, ConnectionResetError) as error:
                pause(_PROGRESS_INTERVAL_S)  # the node may be about to report the cause
                self._check_failure()
                raise UnavailableError(
                    f"the {operation['Title']} was interrupted ({error}): run the command again"
                ) from error
        except BaseException:
            with contextlib.suppress(SwarmError):  # else the node gives up by itself
                self._client.delete(f"{OPERATIONS}/{self._id}")
            raise
        (ended,) = followed(
            self._client,
            [dict(operation)],
            lambda states: self._report_progress(cast("Operation", states[0])),
        )
        printable: Operation = in_values(ended)
        return printable

    def watch(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Pass the chunks through, and raise if the operation fails meanwhile."""
        next_check = Deadline(_PROGRESS_INTERVAL_S)
        for chunk in chunks:
            yield chunk
            if next_check.has_passed:
                self._check_failure()
                next_check = Deadline(_PROGRESS_INTERVAL_S)

    def _check_failure(self) -> None:
        with contextlib.suppress(ApiError, UnavailableError):  # a transfer survives an election
            self._fetch_operation()

    def _fetch_operation(self) -> Operation:
        operations: list[Operation] = self._client.get(OPERATIONS)["Operations"]
        for operation in operations:
            if operation["ID"] == self._id:
                self._report_progress(operation)
                return operation
        raise PreconditionError(
            "a later operation took the place of this one: see `swarmd history`"
        )

    def _report_progress(self, operation: Operation) -> None:
        """Report the operation's progress.  Raises PreconditionError if it has failed."""
        operation = in_values(operation)
        if operation["Phase"] == "failed":
            raise PreconditionError(f"the {operation['Title']} {operation['Text']}")
        if operation["Phase"] != "done":
            self._on_progress(operation)
