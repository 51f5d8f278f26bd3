"""`/swarmd/backups/keys`: replaces the access keys of the repository that holds the backups.

The manager that receives the request checks the new keys, and the leader stores them.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.reveal import record_reveal
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_json
from swarmd.api.writes._backup_keys import merge_keys, store_keys
from swarmd.api.writes.payload import payload_id
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.ids import SecretID
from swarmd.model.node import Node
from swarmd.model.payload import KEY_BYTES
from swarmd.model.settings import BACKUP
from swarmd.model.storage.credentials import (
    KeyComparison,
    KeyDigests,
    NewKeys,
    abbreviate_key,
    digest_credentials,
    format_credentials,
    select_keys,
)
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.ports import Crypto, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Repository
from swarmd.store.entry import Kind
from swarmd.store.marks import MANAGING
from swarmd.store.view import View
from swarmd.volumes.hosts import HostFacts, HostRequest
from swarmd.volumes.lookups import name_of
from swarmd.volumes.repository import (
    PROBE,
    find_credentials,
    find_secret_name,
    make_repository,
    repository_of,
)
from swarmd.volumes.slots import bound_slots

#: This is long enough for a node to give up on both the new keys and the present ones.
_CHECK_TIMEOUT_S: Seconds = 90.0
_MAX_PROBLEM_CHARS = 600
_UNCHANGED = "The swarm keeps its keys. If you did not mean to change them, leave out --backup-to"


def _read_keys(request: Request) -> NewKeys:
    return read_json(request, msgspec.json.Decoder(NewKeys).decode, NewKeys())


class KeyCheckHandlers:
    """Checks new keys on the manager that is asked, because that takes long.

    The callables raise NotManagerError on a node that is not a manager.
    """

    def __init__(
        self,
        ports: Ports,
        view: Callable[[], View],
        ask: Callable[[Node, HostRequest], Awaitable[HostFacts]],
    ) -> None:
        self._ports = ports
        self._view = view
        self._ask = ask

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"backup_keys_check": self._check}

    async def _check(self, request: Request) -> Response:
        view = self._view()
        new = _read_keys(request)
        credentials = merge_keys(view, self._ports.crypto, new)
        try:
            state = make_repository(new.location, credentials, "")
            await self._ports.archive.open(state, creates=False)
        except (SwarmError, OSError) as error:
            raise PreconditionError(f"the new keys do not work: {error}. {_UNCHANGED}") from error
        await self._check_nodes(view, make_repository(new.location, credentials, PROBE))
        return respond.empty()

    async def _check_nodes(self, view: View, probe: Repository) -> None:
        """Try the new keys on the nodes, because a key may be limited to some addresses.

        A node that fails with the present keys too does not prevent the change.
        """
        current_probe = repository_of(view, self._ports.crypto, PROBE)
        problems: dict[str, str] = {}

        async def find_problem(node: Node, repository: Repository) -> str:
            return (await self._ask(node, HostRequest(repository=repository))).repository_problem

        async def check(node: Node) -> None:
            problem = await find_problem(node, probe)
            if problem and not await find_problem(node, current_probe):
                problems[name_of(node)] = one_line(problem)[:_MAX_PROBLEM_CHARS]

        await for_ready_nodes(
            view, check, each_s=_CHECK_TIMEOUT_S, all_s=_CHECK_TIMEOUT_S, among=_list_writers(view)
        )
        if problems:
            name = min(problems)
            raise PreconditionError(
                f"the new keys do not work on {name}: {problems[name]}. {_UNCHANGED}"
            )


def _list_writers(view: View) -> set[str]:
    """Return the ids of the nodes that would get the keys for their next backup anyway."""
    slots = bound_slots(view)
    homes = {node.id for owner, _, node in slots if view.spec(owner).labels.get(BACKUP)}
    return {*homes, *(node.id for node in view.nodes_marked(MANAGING))}


async def _compare(crypto: Crypto, call: Call) -> Response:
    digests = read_json(call.request, msgspec.json.Decoder(KeyDigests).decode, KeyDigests())
    credentials = find_credentials(call.view, crypto)
    comparison = KeyComparison(
        has_same_keys=digests.keys == digest_credentials(select_keys(credentials)),
        is_file_current=digests.file == digest_credentials(credentials),
        key_id=abbreviate_key(credentials),
        secret_name=find_secret_name(call.view),
    )
    return respond.json(comparison)


async def _reveal(crypto: Crypto, call: Call) -> Response:
    """Respond with the credentials file that is needed to rebuild the swarm from its backups.

    The access is recorded in the history before the response is sent.
    """
    await call.time()  # confirms the leadership, so that the view is current
    view = call.view
    new = _read_keys(call.request)
    text = format_credentials(new.location, merge_keys(view, crypto, new))
    await record_reveal(call, find_secret_name(view))
    return respond.json({"Value": text})


async def _store(crypto: Crypto, call: Call) -> Response:
    secret_id = SecretID(payload_id(Kind.SECRET, call.request_id))
    sealing_key = call.cluster.token(KEY_BYTES)
    await call.write(store_keys(_read_keys(call.request), crypto, secret_id, sealing_key))
    return respond.empty()


def make_handlers(crypto: Crypto) -> Mapping[str, CallHandler]:
    """Return the leader's handlers by route name."""
    return {
        "backup_keys_compare": partial(_compare, crypto),
        "backup_keys_reveal": partial(_reveal, crypto),
        "backup_keys_update": partial(_store, crypto),
    }
