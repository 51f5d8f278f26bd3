"""Lists every path of the API with its handler, the role that it needs, and its scope.

Routes form a tree of path segments, so a lookup does not depend on their number.  Under the paths
of cluster objects, an unknown path or method gets Docker's 404.  All other unknown requests go to
the engine, and need the role administer.
"""

import enum
from collections.abc import Mapping, Sequence
from functools import cache
from urllib.parse import unquote

import msgspec

from swarmd.model.user import UserRole


class Kind(enum.Enum):
    """How a route is handled: by swarmd, by the engine, or by both."""

    #: swarmd answers alone, from the cluster's state.
    OURS = "ours"
    #: swarmd answers, and asks the engine for a part of the answer.
    MERGED = "merged"
    #: The engine answers, over a connection that turns into a raw stream.
    HIJACKED = "hijacked"
    #: The engine answers, and swarmd relays the response.
    PASSED = "passed"
    #: The client gets a 404.
    UNKNOWN = "unknown"


class Scope(enum.Enum):
    """What a route offers a caller that is limited to stacks."""

    #: The route concerns the whole swarm, so such a caller may not use it.
    SWARM = "swarm"
    #: The caller may use the route.  The handler, or the check of its write, keeps the caller to
    #: its own objects.
    OWN = "own"
    #: With STACK to CONTAINER, the object that `{id}` names must be in one of the caller's stacks.
    STACK = "stack"
    SERVICE = "service"
    TASK = "task"
    SECRET = "secret"  # noqa: S105  a word
    CONFIG = "config"
    CONTAINER = "container"
    #: `{id}` must name an exec instance that the caller has created.
    EXEC = "exec"


class Route(msgspec.Struct, frozen=True):
    """A row of the table.  `{x}` in a pattern stands for any one segment."""

    kind: Kind
    method: str
    pattern: str
    #: The name of the route's handler, if swarmd has one.
    name: str = ""
    role: UserRole = UserRole.ADMINISTER
    scope: Scope = Scope.SWARM


class Match(msgspec.Struct, frozen=True):
    """The result of a route lookup."""

    kind: Kind
    name: str = ""
    #: The decoded values of the pattern's variables.
    params: Mapping[str, str] = {}


#: The columns of each table are method, path pattern, handler's name, role and `Scope`.
_OURS = """
    POST   /swarm/init                             swarm_init           administer  swarm
    POST   /swarm/join                             swarm_join           administer  swarm
    POST   /swarm/leave                            swarm_leave          administer  swarm
    GET    /swarm                                  swarm_inspect        administer  swarm
    POST   /swarm/update                           swarm_update         administer  swarm
    GET    /swarm/unlockkey                        swarm_unlock_key     administer  swarm
    POST   /swarm/unlock                           swarm_unlock         administer  swarm
    GET    /nodes                                  node_list            discover    own
    GET    /nodes/{id}                             node_inspect         discover    own
    DELETE /nodes/{id}                             node_remove          administer  swarm
    POST   /nodes/{id}/update                      node_update          operate     swarm
    GET    /services                               service_list         discover    own
    POST   /services/create                        service_create       deploy      own
    GET    /services/{id}                          service_inspect      discover    service
    DELETE /services/{id}                          service_remove       deploy      service
    POST   /services/{id}/update                   service_update       operate     service
    GET    /services/{id}/logs                     service_logs         read        service
    GET    /tasks                                  task_list            discover    own
    GET    /tasks/{id}                             task_inspect         discover    task
    GET    /tasks/{id}/logs                        task_logs            read        task
    GET    /secrets                                secret_list          deploy      own
    POST   /secrets/create                         secret_create        deploy      own
    GET    /secrets/{id}                           secret_inspect       deploy      secret
    DELETE /secrets/{id}                           secret_remove        deploy      secret
    POST   /secrets/{id}/update                    secret_update        deploy      secret
    POST   /swarmd/secrets/{id}/reveal             secret_reveal        administer  swarm
    GET    /configs                                config_list          deploy      own
    POST   /configs/create                         config_create        deploy      own
    GET    /configs/{id}                           config_inspect       deploy      config
    DELETE /configs/{id}                           config_remove        deploy      config
    POST   /configs/{id}/update                    config_update        deploy      config
    GET    /swarmd/arrival                         arrival_inspect      administer  swarm
    POST   /swarmd/arrival                         arrival_add          administer  swarm
    GET    /swarmd/doctor                          doctor               administer  swarm
    POST   /swarmd/node/vacate                     node_vacate          administer  swarm
    GET    /swarmd/node/leave                      swarm_leave_check    administer  swarm
    GET    /swarmd/nodes/{id}/logs                 node_logs            administer  swarm
    POST   /swarmd/nodes/{id}/readmit              node_readmit         administer  swarm
    GET    /swarmd/versions                        node_versions        read        own
    GET    /swarmd/volumes                         swarm_volumes        read        own
    POST   /swarmd/volumes/{id}/files              swarm_volume_files   deploy      own
    DELETE /swarmd/volumes/{id}                    swarm_volume_remove  administer  swarm
    GET    /swarmd/backups                         backup_list          deploy      own
    POST   /swarmd/backups/repository              backup_repository    administer  swarm
    POST   /swarmd/backups/keys                    backup_keys_update   administer  swarm
    POST   /swarmd/backups/keys/compare            backup_keys_compare  administer  swarm
    POST   /swarmd/backups/keys/check              backup_keys_check    administer  swarm
    POST   /swarmd/backups/keys/reveal             backup_keys_reveal   administer  swarm
    GET    /swarmd/operations                      operation_list       read        own
    POST   /swarmd/operations                      operation_create     deploy      own
    DELETE /swarmd/operations/{id}                 operation_cancel     deploy      own
    GET    /swarmd/operations/{id}/archive         archive_download     deploy      own
    POST   /swarmd/operations/{id}/archive         archive_upload       deploy      own
    DELETE /swarmd/losses/{id}                     loss_accept          deploy      own
    POST   /swarmd/losses/{id}/return              loss_return          deploy      own
    GET    /swarmd/problems                        problem_list         read        own
    GET    /swarmd/routes                          route_list           read        own
    GET    /swarmd/routes/logs                     route_logs           read        own
    GET    /swarmd/usage                           usage                read        swarm
    GET    /swarmd/services/{id}/usage             service_usage        read        service
    GET    /swarmd/logs                            any_logs             read        own
    GET    /swarmd/logs/search                     search_logs          read        own
    GET    /swarmd/history                         history              read        own
    GET    /swarmd/history/state                   history_state        read        swarm
    POST   /swarmd/history/exec/{id}               history_exec         administer  swarm
    POST   /swarmd/history/backup/{id}             history_backup       administer  swarm
    POST   /swarmd/history/refusal/{id}            history_refusal      administer  swarm
    GET    /swarmd/whatif                          whatif               operate     swarm
    POST   /swarmd/services/{id}/run               service_run          operate     service
    POST   /swarmd/services/{id}/pause             service_pause        operate     service
    POST   /swarmd/services/{id}/resume            service_resume       operate     service
    POST   /swarmd/services/{id}/promote           service_promote      operate     service
    POST   /swarmd/services/{id}/abort             service_abort        operate     service
    POST   /swarmd/services/{id}/stop              service_stop         operate     service
    POST   /swarmd/services/{id}/start             service_start        operate     service
    POST   /swarmd/services/{id}/restart           service_restart      operate     service
    GET    /swarmd/services/{id}/progress          service_progress     operate     service
    GET    /swarmd/services/{id}/versions          service_versions     read        service
    POST   /swarmd/services/{id}/rollback          service_rollback     operate     service
    GET    /swarmd/rebalance                       rebalance            operate     swarm
    POST   /swarmd/rebalance                       rebalance            operate     swarm
    POST   /swarmd/whatif                          whatif               operate     swarm
    POST   /swarmd/plan                            plan                 operate     own
    GET    /swarmd/services/{id}/explain           service_explain      read        service
    GET    /swarmd/services/{id}/runs              service_runs         read        service
    GET    /swarmd/services/{id}/timeline          service_timeline     read        service
    GET    /swarmd/tasks/{id}/explain              task_explain         read        task
    POST   /swarmd/tasks/{id}/terminal             task_terminal        deploy      task
    POST   /swarmd/tasks/{id}/volumes              task_volume_name     deploy      task
    GET    /swarmd/stacks                          stack_list           read        own
    GET    /swarmd/stacks/{id}/revisions           stack_history        read        stack
    DELETE /swarmd/stacks/{id}/revisions           stack_purge          administer  swarm
    GET    /swarmd/stacks/{id}/revisions/{number}  stack_revision       deploy      stack
    GET    /swarmd/stacks/{id}/progress            stack_progress       operate     stack
    GET    /swarmd/stacks/{id}/diff                stack_diff           deploy      stack
    GET    /swarmd/stacks/{id}/rollback            stack_rollback_plan  deploy      stack
    POST   /swarmd/stacks/{id}/rollback            stack_rollback       deploy      stack
    GET    /swarmd/stacks/{id}/project             stack_project        deploy      stack
    POST   /swarmd/stacks/{id}/homes               stack_homes          deploy      stack
    POST   /swarmd/stacks/{id}/deploy              stack_deploy         deploy      stack
    POST   /swarmd/stacks/{id}/report              stack_report         deploy      stack
    POST   /swarmd/stacks/{id}/plan                stack_plan           deploy      stack
    POST   /swarmd/stacks/{id}/apply               stack_apply          deploy      stack
    GET    /swarmd/stacks/{id}/branch              branch_inspect       operate     stack
    POST   /swarmd/stacks/{id}/branch              branch_follow        administer  swarm
    POST   /swarmd/stacks/{id}/branch/suspend      branch_suspend       administer  swarm
    POST   /swarmd/stacks/{id}/branch/resume       branch_resume        administer  swarm
    GET    /swarmd/stacks/{id}/quota               stack_quota          read        stack
    POST   /swarmd/stacks/{id}/quota               stack_quota_update   administer  swarm
    POST   /swarmd/stacks/{id}/expiry              stack_expiry_update  deploy      stack
    GET    /swarmd/stacks/{id}/installations       stack_installations  deploy      stack
    POST   /swarmd/stacks/{id}/take-over           stack_take_over      administer  swarm
    GET    /swarmd/stacks/{id}/protection          protection_inspect   administer  swarm
    POST   /swarmd/stacks/{id}/protection          protection_update    administer  swarm
    POST   /swarmd/stacks/{id}/protection/plan     protection_plan      administer  swarm
    POST   /swarmd/stacks/{id}/protection/homes    protection_homes     administer  swarm
    POST   /swarmd/stacks/{id}/protection/repository protection_repository administer swarm
    POST   /swarmd/pools                           pool_create          administer  swarm
    POST   /swarmd/pools/{id}/grow                 pool_grow            administer  swarm
    GET    /swarmd/stacks/{id}/hand-back           hand_back_plan       administer  swarm
    POST   /swarmd/stacks/{id}/hand-back           hand_back            administer  swarm
    GET    /swarmd/stacks/{id}/handover            handover_inspect     administer  swarm
    POST   /swarmd/stacks/{id}/handover            handover_take_over   administer  swarm
    POST   /swarmd/stacks/{id}/handover/release    handover_release     administer  swarm
    POST   /swarmd/stacks/{id}/handover/cancel     handover_cancel      administer  swarm
    POST   /swarmd/stacks/{id}/pull                stack_pull           deploy      stack
    GET    /swarmd/stacks/{id}/layers              stack_layers         deploy      stack
    GET    /swarmd/stacks/{id}/images              stack_image_nodes    deploy      stack
    POST   /swarmd/stacks/{id}/images              stack_image          deploy      stack
    GET    /swarmd/expiries                        expiry_list          read        own
    GET    /swarmd/quotas                          quota_list           read        own
    POST   /swarmd/transfer-leadership             transfer_leadership  administer  swarm
    GET    /swarmd/reset-time                      reset_time           administer  swarm
    POST   /swarmd/reset-time                      reset_time           administer  swarm
    GET    /swarmd/index                           state_index          operate     swarm
    GET    /swarmd/users                           user_list            administer  swarm
    POST   /swarmd/users/create                    user_create          administer  swarm
    POST   /swarmd/users/{id}/update               user_update          administer  swarm
    DELETE /swarmd/users/{id}                      user_remove          administer  swarm
    GET    /swarmd/tokens                          token_list           administer  swarm
    POST   /swarmd/tokens/create                   token_create         administer  swarm
    POST   /swarmd/tokens/{id}/update              token_update         administer  swarm
    POST   /swarmd/tokens/{id}/used                token_used           administer  swarm
    DELETE /swarmd/tokens/{id}                     token_remove         administer  swarm
    GET    /swarmd/logins                          login_list           administer  swarm
    POST   /swarmd/logins                          login_create         administer  swarm
    DELETE /swarmd/logins                          login_remove         administer  swarm
    GET    /swarmd/receivers                       receiver_list        administer  swarm
    POST   /swarmd/receivers                       receiver_create      administer  swarm
    POST   /swarmd/receivers/mute                  receiver_mute        administer  swarm
    POST   /swarmd/receivers/{id}/test             receiver_test        administer  swarm
    DELETE /swarmd/receivers/{id}                  receiver_remove      administer  swarm
    GET    /swarmd/caller                          caller               discover    own
    POST   /swarmd/backup                          backup               administer  swarm
    POST   /swarmd/restore                         restore              administer  swarm
"""
_MERGED = """
    GET    /_ping                                  ping                 discover    own
    HEAD   /_ping                                  ping                 discover    own
    GET    /version                                version              discover    own
    GET    /info                                   info                 discover    own
    GET    /events                                 events               discover    own
    GET    /containers/json                        container_list       discover    own
    POST   /containers/create                      container_create     administer  swarm
    GET    /containers/{id}/json                   container_inspect    discover    container
    POST   /volumes/create                         volume_create        administer  swarm
    POST   /volumes/prune                          volume_prune         administer  swarm
    DELETE /volumes/{id}                           volume_remove        administer  swarm
    GET    /networks                               network_list         discover    own
    POST   /networks/create                        network_create       deploy      own
    POST   /networks/prune                         network_prune        administer  swarm
    GET    /networks/{id}                          network_inspect      discover    own
    DELETE /networks/{id}                          network_remove       deploy      own
    POST   /networks/{id}/connect                  network_connect      administer  swarm
    POST   /networks/{id}/disconnect               network_disconnect   administer  swarm
"""
# Old clients ask for a raw stream without an Upgrade header, so the paths must be known.  Any other
# passed request is hijacked too if it carries one.
_HIJACKED = """
    POST   /containers/{id}/attach                 container_attach     administer  swarm
    GET    /containers/{id}/attach/ws              container_attach     administer  swarm
    POST   /exec/{id}/start                        exec_start           deploy      exec
    POST   /swarmd/tasks/{id}/attach               task_attach          deploy      task
    POST   /swarmd/tasks/{id}/forward              task_forward         deploy      task
    POST   /swarmd/containers/{id}/forward         container_forward    administer  swarm
    POST   /session                                session              administer  swarm
    POST   /grpc                                   session              administer  swarm
"""
# Any other call of the engine needs the role administer.
_PASSED = """
    GET    /containers/{id}/logs                   container_logs       read        container
    GET    /containers/{id}/stats                  container_stats      read        container
    POST   /containers/{id}/exec                   exec_create          deploy      container
    POST   /exec/{id}/resize                       exec_resize          deploy      exec
    POST   /swarmd/tasks/{id}/resize               task_resize          deploy      task
    GET    /exec/{id}/json                         exec_inspect         deploy      exec
    GET    /distribution/{id}/json                 distribution         deploy      own
"""


def _parse_table(kind: Kind, text: str) -> tuple[Route, ...]:
    rows = (line.split() for line in text.strip().split("\n"))
    return tuple(
        Route(kind, method, pattern, name, UserRole(role), Scope(scope))
        for method, pattern, name, role, scope in rows
    )


ROUTES = (
    *_parse_table(Kind.OURS, _OURS),
    *_parse_table(Kind.MERGED, _MERGED),
    *_parse_table(Kind.HIJACKED, _HIJACKED),
    *_parse_table(Kind.PASSED, _PASSED),
)
#: Rows with one name have one role and one scope.
BY_NAME = {route.name: route for route in ROUTES}

#: Below these first segments, an unknown path gets a 404 instead of going to the engine.
_OWN_NOUNS = frozenset(route.pattern.split("/")[1] for route in ROUTES if route.kind is Kind.OURS)


class _Branch:
    """One segment's place in the tree of paths."""

    def __init__(self) -> None:
        #: The subtree for each literal segment.
        self.literals: dict[str, _Branch] = {}
        #: The subtree for a variable segment, if any route has one here.
        self.variable: _Branch | None = None
        #: The routes that end here, by method.
        self.routes: dict[str, Route] = {}

    def add(self, route: Route) -> None:
        """Add the route, and any branches that lead to it."""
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
        first = segments[0]
        rest = segments[1:]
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
    segments = path.split("/")[1:]
    if "%" in path:
        segments = [unquote(segment) for segment in segments]
    route = _TREE.find(method, segments)
    if route is None:
        # An encoded slash is part of a name where a route fits.  The engine reads it as a slash.
        segments = unquote(path).split("/")[1:]
        if segments[:1] == ["distribution"]:  # the name of an image has slashes
            segments[1:-1] = ["/".join(segments[1:-1])]
        route = _TREE.find(method, segments)
    if route is None:
        is_own = bool(segments) and segments[0] in _OWN_NOUNS
        return Match(Kind.UNKNOWN if is_own else Kind.PASSED)
    params = {name: segments[at] for name, at in _locate_params(route.pattern)}
    return Match(route.kind, route.name, params)


@cache
def _locate_params(pattern: str) -> tuple[tuple[str, int], ...]:
    """The name of each variable, and the index of its segment."""
    parts = enumerate(pattern.split("/")[1:])
    return tuple((part.strip("{}"), at) for at, part in parts if part.startswith("{"))


def names(kind: Kind) -> frozenset[str]:
    """The names of the handlers that routes of this kind need."""
    return frozenset(route.name for route in ROUTES if route.kind is kind)
