"""What the caller of a project's deployment asks for."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from swarmd.deploy.sources import DeployedProject
from swarmd.model.deployment.project import Source

#: image → the headers with the login for its registry
Logins = Callable[[str], dict[str, str]]
#: Always, but for the services whose file says never, as `swarmd pull` does.
PULL_IF_ALLOWED = "if-allowed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What a command's arguments and flags ask for."""

    #: short names of services; empty for all
    names: Sequence[str] = ()
    with_dependencies: bool = True
    profiles: Sequence[str] = ()
    ignored_nodes: Sequence[str] = ()
    node: str | None = None
    scales: Sequence[str] = ()
    #: a `PullPolicy`, `PULL_IF_ALLOWED`, or empty for that of the files
    pull: str = ""
    build: bool = False
    no_build: bool = False
    remove_orphans: bool = False
    #: paths of mounted folders at which the volume's files win, or the project's
    keep_files: Sequence[str] = ()
    overwrite_files: Sequence[str] = ()
    #: generated secrets, by their full names, whose data the caller adds to the specs
    supplied_secrets: Sequence[str] = ()
    force_recreate: bool = False
    logins: Logins | None = None
    #: `swarmd run`: the one named service stays as it is, and a copy of it runs a command
    is_one_off: bool = False
    take_over: bool = False
    source: Source = Source.FILES
    #: what the swarm knows of the project, if the caller has asked already
    deployed: DeployedProject | None = None
