"""What the swarm knows of a deployed project, and whether a deployment would replace its source.

A project's *source* is where its deployments come from: a user's files, a Git branch that the swarm
follows, or an app.
"""

import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.migrations.env_files import drop_byte_order_marks
from swarmd.model.deployment.branch import BranchSpec
from swarmd.model.deployment.files import ProjectInputs, StackFile
from swarmd.model.deployment.project import Source
from swarmd.model.storage.handover import Report
from swarmd.model.storage.places import Places
from swarmd.model.storage.protection import Protection

#: A URL's protocol and credentials.
_SCHEME_AND_LOGIN = re.compile(r"^(\w+://)?([^/@]*@)?")


class DeployedProject(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What the leader knows of a project: the answer to `GET /swarmd/stacks/{id}/project`."""

    is_compose: bool = False
    was_deployed: bool = False
    source: Source = Source.FILES
    branch: BranchSpec | None = None
    #: For each service, the manually set labels that a deployment keeps.
    manual_settings: Mapping[str, Sequence[str]] = {}
    #: The state that a plan starts from, which the client sends back with the plan.  Docker has
    #: none.
    premises: Mapping[str, str] | None = None
    #: The state of the project's take-over from Docker Compose, or of its hand-back, if there is
    #: one.
    handover: Report | None = None
    protection: Protection = {}
    #: The images of releases that were undone.
    undone_images: frozenset[str] = frozenset()
    #: The stored files.  They are present only on request, or if they were edited in the console.
    files: tuple[StackFile, ...] = ()
    #: For each service, the folder that deployed it, if the leader knows that.
    folders: Mapping[str, str] = {}
    #: Which nodes have the volumes of each replica, and their old copies.
    places: Places = msgspec.field(default_factory=Places)

    @property
    def inputs(self) -> ProjectInputs | None:
        """The inputs that are stored with `files`, if any."""
        return self.files[0].inputs if self.files else None

    def select_foreign(self, orphans: Iterable[str], folder: str) -> set[str]:
        """Return those `orphans` that `folder` has not deployed, which may be another project's.

        `orphans` are the deployed services that the folder's files lack.  All project folders of
        one name share a stack, so a folder owns only the services that it has deployed itself.
        """
        return {name for name in orphans if self.folders.get(name) != folder}

    def describe_source(self) -> str:
        """Describe the source, in words that continue a sentence after the project's name."""
        if self.source is Source.BRANCH and self.branch:
            return f"follows branch {self.branch.branch} of {self.branch.url}"
        return "is an app" if self.source is Source.APP else "is deployed from files"

    def is_replaced_by(self, source: Source, branch: BranchSpec | None) -> bool:
        """Return whether deploying from `source` replaces the current source, and so needs consent.

        `branch` tells where the commit comes from, if a commit is deployed.
        """
        if self.source is Source.BRANCH and self.branch and branch:
            if source is Source.BRANCH and not self.was_deployed:
                return False  # nothing is deployed yet, so the user is correcting the address
            return _identify(self.branch) != _identify(branch)
        return self.source not in (Source.FILES, source)


def decode_project(answer: Mapping[str, object]) -> DeployedProject:
    """Decode the leader's answer about a project."""
    project = msgspec.convert(answer, DeployedProject)
    return msgspec.structs.replace(project, files=decode_files(answer.get("Files", ())))


def decode_files(answer: object) -> tuple[StackFile, ...]:
    """Decode the stored files of a project, or of one of its revisions."""
    return tuple(map(drop_byte_order_marks, msgspec.convert(answer, tuple[StackFile, ...])))


def _identify(branch: BranchSpec) -> tuple[str, str, bool]:
    """Return what identifies a followed project: its repository, folder, and use of variables.

    The protocol and the branch make no difference.
    """
    folder = branch.directory or (posixpath.dirname(branch.files[0]) if branch.files else "")
    address = (
        _SCHEME_AND_LOGIN.sub("", branch.url).replace(":", "/").rstrip("/").removesuffix(".git")
    )
    return address, posixpath.normpath(folder), bool(branch.env_secret)
