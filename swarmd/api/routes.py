"""The one table of paths: ours, merged, hijacked; whatever is not in it is passed to the engine.

Routes form a tree of path segments, so a lookup does not depend on their number.  Under the paths
of cluster objects, an unknown path or method gets Docker's 404.  All other unknown requests go to
the engine.
"""

import enum
from collections.abc import Mapping, Sequence
from urllib.parse import unquote

import msgspec


class Kind(enum.Enum):
    """How a route is handled: by swarmd, by the engine, or by both."""

    #: swarmd alone, from the cluster's state
    OURS = "ours"
    #: swarmd, asking the engine for its part
    MERGED = "merged"
    #: the engine, over a connection that turns into a raw stream
    HIJACKED = "hijacked"
    #: the engine
    PASSED = "passed"
    #: nobody
    UNKNOWN = "unknown"


class Route(msgspec.Struct, frozen=True):
    """A row of the table.  `{x}` in a pattern stands for any one segment."""

    kind: Kind
    method: str
    pattern: str
    #: of its handler; empty for hijacked routes
    name: str = ""


class Match(msgspec.Struct, frozen=True):
    """The result of a route lookup."""

    kind: Kind
    name: str = ""
    #: decoded
    params: Mapping[str, str] = {}


_OURS = """
    POST   /swarm/init                swarm_init
    POST   /swarm/join                swarm_join
    POST   /swarm/leave               swarm_leave
    GET    /swarm                     swarm_inspect
    POST   /swarm/update              swarm_update
    GET    /swarm/unlockkey           swarm_unlock_key
    POST   /swarm/unlock              swarm_unlock
    GET    /nodes                     node_list
    GET    /nodes/{id}                node_inspect
    DELETE /nodes/{id}                node_remove
    POST   /nodes/{id}/update         node_update
    GET    /services                  service_list
    POST   /services/create           service_create
    GET    /services/{id}             service_inspect
    DELETE /services/{id}             service_remove
    POST   /services/{id}/update      service_update
    GET    /services/{id}/logs        service_logs
    GET    /tasks                     task_list
    GET    /tasks/{id}                task_inspect
    GET    /tasks/{id}/logs           task_logs
    GET    /secrets                   secret_list
    POST   /secrets/create            secret_create
    GET    /secrets/{id}              secret_inspect
    DELETE /secrets/{id}              secret_remove
    POST   /secrets/{id}/update       secret_update
    GET    /configs                   config_list
    POST   /configs/create            config_create
    GET    /configs/{id}              config_inspect
    DELETE /configs/{id}              config_remove
    POST   /configs/{id}/update       config_update
    GET    /swarmd/doctor             doctor
    POST   /swarmd/node/vacate        node_vacate
    GET    /swarmd/versions           node_versions
    GET    /swarmd/volumes            swarm_volumes
    GET    /swarmd/backups            backup_list
    POST   /swarmd/backups/repository  backup_repository
    GET    /swarmd/operations         operation_list
    POST   /swarmd/operations         operation_create
    DELETE /swarmd/operations/{id}    operation_cancel
    GET    /swarmd/usage              usage
    GET    /swarmd/services/{id}/usage  service_usage
    GET    /swarmd/logs               any_logs
    GET    /swarmd/history            history
    GET    /swarmd/history/state      history_state
    POST   /swarmd/history/exec/{id}    history_exec
    POST   /swarmd/history/backup/{id}  history_backup
    GET    /swarmd/whatif             whatif
    POST   /swarmd/services/{id}/run  service_run
    GET    /swarmd/services/{id}/versions  service_versions
    POST   /swarmd/services/{id}/rollback  service_rollback
    GET    /swarmd/rebalance          rebalance
    POST   /swarmd/rebalance          rebalance
    POST   /swarmd/whatif             whatif
    POST   /swarmd/plan               plan
    GET    /swarmd/services/{id}/explain  service_explain
    GET    /swarmd/tasks/{id}/explain  task_explain
    POST   /swarmd/tasks/{id}/terminal  task_terminal
    GET    /swarmd/stacks             stack_list
    GET    /swarmd/stacks/{id}/revisions  stack_history
    DELETE /swarmd/stacks/{id}/revisions  stack_purge
    GET    /swarmd/stacks/{id}/revisions/{number}  stack_revision
    GET    /swarmd/stacks/{id}/progress  stack_progress
    GET    /swarmd/stacks/{id}/diff      stack_diff
    GET    /swarmd/stacks/{id}/rollback  stack_rollback_plan
    POST   /swarmd/stacks/{id}/rollback  stack_rollback
    POST   /swarmd/stacks/{id}/report    stack_report
    POST   /swarmd/stacks/{id}/plan      stack_plan
    POST   /swarmd/stacks/{id}/apply     stack_apply
    POST   /swarmd/transfer-leadership  transfer_leadership
    GET    /swarmd/index              state_index
    GET    /swarmd/users              user_list
    POST   /swarmd/users/create       user_create
    POST   /swarmd/users/{id}/update  user_update
    DELETE /swarmd/users/{id}         user_remove
    POST   /swarmd/backup             backup
    POST   /swarmd/restore            restore
"""
_MERGED = """
    GET    /_ping                     ping
    HEAD   /_ping                     ping
    GET    /version                   version
    GET    /info                      info
    GET    /events                    events
    GET    /containers/json           container_list
    POST   /containers/create         container_create
    GET    /containers/{id}/json      container_inspect
    POST   /volumes/create            volume_create
    GET    /networks                  network_list
    POST   /networks/create           network_create
    POST   /networks/prune            network_prune
    GET    /networks/{id}             network_inspect
    DELETE /networks/{id}             network_remove
    POST   /networks/{id}/connect     network_connect
    POST   /networks/{id}/disconnect  network_disconnect
"""
# Old clients ask for a raw stream without an Upgrade header, so the paths must be known.  Any other
# passed request is hijacked too if it carries one.
_HIJACKED = """
    POST   /containers/{id}/attach
    GET    /containers/{id}/attach/ws
    POST   /exec/{id}/start
    POST   /session
    POST   /grpc
"""


def _rows(kind: Kind, text: str) -> tuple[Route, ...]:
    return tuple(Route(kind, *line.split()) for line in text.split("\n") if line.strip())


ROUTES = (
    *_rows(Kind.OURS, _OURS),
    *_rows(Kind.MERGED, _MERGED),
    *_rows(Kind.HIJACKED, _HIJACKED),
)

#: First segments below which an unknown path is nobody's.
_OWN_NOUNS = frozenset(route.pattern.split("/")[1] for route in ROUTES if route.kind is Kind.OURS)


class _Branch:
    """One segment's place in the tree of paths."""

    def __init__(self) -> None:
        #: literal segment → below it
        self.literals: dict[str, _Branch] = {}
        #: below any other segment; None if there is nothing
        self.variable: _Branch | None = None
        #: method → route that ends here
        self.routes: dict[str, Route] = {}

    def add(self, route: Route) -> None:
        """Grow the branches that lead to `route`."""
        branch = self
        for segment in route.pattern.split("/")[1:]:
            if segment.startswith("{"):
                branch.variable = branch.variable or _Branch()
                branch = branch.variable
            else:
                branch = branch.literals.setdefault(segment, _Branch())
        branch.routes[route.method] = route

    def find(self, method: str, segments: Sequence[str]) -> Route | None:
        """The route that the segments lead to, a literal one before one with a variable.

        Both are tried: `DELETE /services/create` is about a service of that name.
        """
        if not segments:
            return self.routes.get(method)
        first, rest = segments[0], segments[1:]
        for branch in (self.literals.get(first), self.variable if first else None):
            route = branch.find(method, rest) if branch else None
            if route is not None:
                return route
        return None


_TREE = _Branch()
for _route in ROUTES:
    _TREE.add(_route)


def find(method: str, path: str) -> Match:
    """Look up the route for a request.  `path` is percent-encoded, without version and query."""
    # The engine reads `/%73warm` as `/swarm`, too.
    segments = [unquote(segment) for segment in path.split("/")[1:]]
    route = _TREE.find(method, segments)
    if route is None:
        # An encoded slash is part of a name where a route fits.  The engine reads it as a slash.
        segments = unquote(path).split("/")[1:]
        route = _TREE.find(method, segments)
    if route is None:
        is_own = bool(segments) and segments[0] in _OWN_NOUNS
        return Match(Kind.UNKNOWN if is_own else Kind.PASSED)
    params = {
        part.strip("{}"): segment
        for part, segment in zip(route.pattern.split("/")[1:], segments, strict=True)
        if part.startswith("{")
    }
    return Match(route.kind, route.name, params)


def names(kind: Kind) -> frozenset[str]:
    """The names of the handlers that routes of this kind need."""
    return frozenset(route.name for route in ROUTES if route.kind is kind)
