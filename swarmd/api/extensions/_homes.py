"""`/swarmd/stacks/{id}/homes`: the leader chooses the nodes for a project's data.

The node that has a replica's volumes is its home, and an old copy is an outdated volume on another
node. The choice uses only data that the caller may read, so the answer reveals nothing of other
stacks.
"""

from collections import defaultdict
from typing import cast

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import sees_named, sees_volume
from swarmd.api.cluster import Call
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.leader import REQUEST_S
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.errors import ErrorCode, InvalidArgumentError, PreconditionError, UnavailableError
from swarmd.model.settings import home_service, is_one_off
from swarmd.model.storage.home_choice import HomeQuery, StackState, choose_homes, needs_volume_list
from swarmd.model.storage.places import Places
from swarmd.model.storage.volume_list import VolumeList
from swarmd.model.user import Rights
from swarmd.store.entry import Kind
from swarmd.store.view import View

#: A node that takes longer to list its volumes is skipped, so that the request does not time out.
_LIST_TIMEOUT_S = REQUEST_S - 5
#: The most names in one query, with its groups and assumptions. A stack has at most 600 objects.
_MAX_NAMES = 10_000


def find_places(view: View, rights: Rights) -> Places:
    """Return the homes and old copies that the caller sees."""
    homes = defaultdict(list)
    old_copies = defaultdict(list)
    for node in view.nodes().values():
        for label in node.homes:
            if sees_named(view, rights, Kind.SERVICE, home_service(label)):
                homes[label].append(node.id)
        for name in node.old_copies:
            if sees_volume(view, rights, name):
                old_copies[name].append(node.id)
    return Places(homes=dict(homes), old_copies=dict(old_copies))


async def answer_home_query(volumes: VolumeHandlers | None, call: Call) -> Response:
    """Respond with a node or a refusal for each group in the body.  Nothing is written."""
    view = call.view
    stack = call.request.params["id"]
    query = read_json(call.request, msgspec.json.Decoder(HomeQuery).decode, HomeQuery())
    _check_query(view, query)
    specs = map(view.spec, view.services_in(stack))
    state = StackState(
        stack=stack,
        node_ids=view.nodes().keys(),
        services=[msgspec.to_builtins(spec) for spec in specs if not is_one_off(spec.labels)],
        places=find_places(view, call.rights),
    )
    listed = None
    if needs_volume_list(query, state):
        if volumes is None:
            raise UnavailableError("this manager cannot ask the nodes for their volumes")
        shown = await volumes.list_for(view, call.rights, timeout_s=_LIST_TIMEOUT_S)
        listed = cast("VolumeList", msgspec.to_builtins(shown))
    return respond.json(choose_homes(query, state, listed))


def _check_query(view: View, query: HomeQuery) -> None:
    """Bound the work and the answer, which grow with the names times the nodes."""
    count = len(query.services) + len(query.ignored_nodes)
    for group in query.groups:
        count += 1 + len(group.services) + len(group.volumes)
    for item in query.assumptions:
        count += 1 + sum(map(len, (item.homes, item.created, item.claimed, item.adopted)))
    if count > _MAX_NAMES:
        raise InvalidArgumentError(
            f"the project names {count} services and volumes, and the limit is {_MAX_NAMES}: split it"
        )
    if any(view.node(item.node_id) is None for item in query.assumptions):
        error = PreconditionError("a node with the project's data has been removed meanwhile")
        raise error.with_code(ErrorCode.PLAN_OUTDATED)
