"""The options with which a caller deploys a project, such as the flags of `swarmd up`."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from swarmd.deploy.login_headers import Logins
from swarmd.deploy.sources import DeployedProject
from swarmd.model.deployment.project import Source

#: Pull always, except for services whose pull policy is never.  `swarmd pull` does this.
PULL_IF_ALLOWED = "if-allowed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What a command's arguments and flags ask for."""

    #: The short names of the selected services.  If it is empty, all are selected.
    names: Sequence[str] = ()
    with_dependencies: bool = True
    profiles: Sequence[str] = ()
    ignored_nodes: Sequence[str] = ()
    node: str | None = None
    scales: Sequence[str] = ()
    #: A `PullPolicy`, or `PULL_IF_ALLOWED`.  If it is empty, the policy in the files applies.
    pull: str = ""
    build: bool = False
    no_build: bool = False
    remove_orphans: bool = False
    #: The paths in mounted folders where the volume's files win a conflict.
    keep_files: Sequence[str] = ()
    #: The paths in mounted folders where the project's files win a conflict.
    overwrite_files: Sequence[str] = ()
    #: The full names of the generated secrets whose data the caller adds to the specs itself.
    supplied_secrets: Sequence[str] = ()
    force_recreate: bool = False
    logins: Logins | None = None
    #: True for `swarmd run`: the one named service stays as it is, and a copy of it runs a command.
    is_one_off: bool = False
    #: Whether to replace the project's containers of Docker Compose, and keep their data.
    take_over: bool = False
    source: Source = Source.FILES
    #: What the swarm knows of the project, if the caller has already fetched that.
    deployed: DeployedProject | None = None

    def list_forced(self, selected: Collection[str]) -> Collection[str]:
        """Return the short names of those selected services that --force-recreate restarts.

        If the request names services, their dependencies are not restarted.
        """
        return (self.names or selected) if self.force_recreate else ()
