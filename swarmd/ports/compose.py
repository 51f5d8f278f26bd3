"""What the engine says of the containers that Docker Compose has made."""

import re
from collections.abc import Mapping
from typing import Literal, TypeAlias

import msgspec

#: "other" is a socket, a missing path, a part of the system, or a volume with a driver or options.
Content: TypeAlias = Literal["files", "empty", "file", "other"]
MAX_WRITTEN_DIRECTORIES = 6


class ComposeMount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A volume, or a path of the host."""

    #: a volume's name, or an absolute path
    source: str
    target: str
    is_writable: bool = True
    is_anonymous: bool = False
    #: the node adds this
    content: Content = "other"
    #: no mount, but a known store's directory in the container itself; `source` is only a key
    is_in_container: bool = False


class Writes(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What a container has written outside its mounts."""

    #: the first few with new or changed files, apart from temporary ones and caches
    directories: tuple[str, ...] = ()
    #: of all that it has written
    size_bytes: int = 0
    #: why the engine has not told
    error: str = ""


class ComposeContainer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One container of a project."""

    id: str
    name: str
    service: str
    #: of the replica
    number: int = 1
    is_one_off: bool = False
    #: also while it is paused or restarting
    is_running: bool = False
    started_at: str = ""
    hostname: str = ""
    #: as the file named it
    image: str = ""
    image_id: str = ""
    #: the node adds these, as `repository@digest`
    repo_digests: tuple[str, ...] = ()
    #: its name, and the limit of retries
    restart_policy: tuple[str, int] = ("no", 0)
    depends_on: tuple[str, ...] = ()
    mounts: tuple[ComposeMount, ...] = ()
    #: network → the JSON that connects it again
    endpoints: Mapping[str, str] = {}
    #: of its platform's image; only the containerd store tells it
    manifest_digest: str = ""
    #: the node adds these before a take-over; None if they are not known
    writes: Writes | None = None
    #: by service, the conditions of `depends_on`
    conditions: Mapping[str, str] = {}
    #: the JSON that creates it again.  It has the environment, and never leaves the node
    request: str = ""
    #: the id of the container in whose place a hand-back has created it
    replaces: str = ""

    @property
    def has_run(self) -> bool:
        """Whether it was ever started.  The engine gives the year 1 otherwise."""
        return not self.started_at.startswith("0")

    @property
    def has_default_hostname(self) -> bool:
        """Whether its host name is one that an engine or swarmd has made up."""
        is_derived = bool(self.replaces and re.fullmatch("[0-9a-f]{12}", self.hostname))
        return is_derived or self.hostname == self.id[:12]
