"""The Compose files and their inputs, which are stored with each revision of a stack.

These records are not in the module `stack`, so that `up` can read them without importing the
services' specs.
"""

from collections.abc import Mapping

from swarmd.model.base import Record


class MountedFile(Record, frozen=True, kw_only=True):
    """An uploaded file, without its data."""

    #: the path below the mounted one; empty if the file itself is mounted
    name: str
    mode: int
    uid: int = 0
    gid: int = 0
    is_empty: bool = False


class ProjectInputs(Record, frozen=True, kw_only=True):
    """The inputs, besides the Compose files, for planning a project again without its folder."""

    #: the folder's absolute path on the machine that has the project
    folder: str
    #: the Compose files that no other file includes, in their order
    main_files: tuple[str, ...]
    profiles: tuple[str, ...] = ()
    #: the variables that the files use, except those in the `.env` of `env_files`
    variables: Mapping[str, str] = {}
    #: the names of the variables that only secrets and builds use
    withheld: tuple[str, ...] = ()
    #: the text of each file of variables, by its path relative to `folder`
    env_files: Mapping[str, str] = {}
    #: the files of each mount, by its absolute path; a mount that is a volume has none here
    mounts: Mapping[str, tuple[MountedFile, ...]] = {}
    #: the files and variables that were changed in the swarm, and not in `folder`
    edited: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"ProjectInputs({self.folder})"


class StackFile(Record, frozen=True, kw_only=True):
    """A Compose file as it was written, before variables are filled in."""

    name: str
    text: str
    #: set only for a project's first file
    inputs: ProjectInputs | None = None
