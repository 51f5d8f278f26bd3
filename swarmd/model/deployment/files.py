"""The files that a revision keeps.  `up` reads them without loading the services' specs."""

from collections.abc import Mapping

from swarmd.model.base import Record


class MountedFile(Record, frozen=True, kw_only=True):
    """An uploaded file, without its data."""

    #: from the mounted path; empty if that is the file itself
    name: str
    mode: int
    uid: int = 0
    gid: int = 0
    is_empty: bool = False


class ProjectInputs(Record, frozen=True, kw_only=True):
    """What it takes, besides the Compose files, to plan a project again without its folder."""

    #: absolute, on the machine that has the project
    folder: str
    #: those that no other file has named, in their order
    main_files: tuple[str, ...]
    profiles: tuple[str, ...] = ()
    #: those that the files use, unless the `.env` of `env_files` has them
    variables: Mapping[str, str] = {}
    #: the names of those that only secrets and builds use
    withheld: tuple[str, ...] = ()
    #: the texts of files of variables, by their paths from `folder`
    env_files: Mapping[str, str] = {}
    #: by absolute path; one that is a volume has no files here
    mounts: Mapping[str, tuple[MountedFile, ...]] = {}
    #: the files and variables that were changed in the swarm, and not in `folder`
    edited: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"ProjectInputs({self.folder})"


class StackFile(Record, frozen=True, kw_only=True):
    """A Compose file as it was written, before variables are filled in."""

    name: str
    text: str
    #: only of a project's first file; from `features.PROJECTS_LEVEL` on
    inputs: ProjectInputs | None = None
