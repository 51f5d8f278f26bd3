"""Structs that describe the containers of Docker Compose, as the Docker Engine reports them."""

import re
from collections.abc import Mapping
from typing import Literal

import msgspec

#: "other" is a socket, a missing path, a part of the system, or a volume with a driver or options.
type Content = Literal["files", "empty", "file", "other"]
MAX_WRITTEN_DIRECTORIES = 6


class ComposeMount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A volume, or a path of the host."""

    #: a volume's name, or an absolute path
    source: str
    target: str
    is_writable: bool = True
    is_anonymous: bool = False
    #: The node fills this in.
    content: Content = "other"
    #: True if this is not a mount, but a known database's directory inside the container itself.
    #: `source` is then only a key.
    is_in_container: bool = False


class Writes(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What a container has written outside its mounts."""

    #: The first few directories with new or changed files, apart from temporary ones and caches.
    directories: tuple[str, ...] = ()
    #: The size of all that the container has written.
    size_bytes: int = 0
    #: Why the engine could not list the changes.
    error: str = ""


class ComposeContainer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One container of a project."""

    id: str
    name: str
    service: str
    #: The number of the replica.
    number: int = 1
    is_one_off: bool = False
    #: Also true while the container is paused or restarting.
    is_running: bool = False
    started_at: str = ""
    hostname: str = ""
    #: The image as the compose file named it.
    image: str = ""
    image_id: str = ""
    #: The node fills these in, as `repository@digest`.
    repo_digests: tuple[str, ...] = ()
    #: The policy's name, and the limit of retries.
    restart_policy: tuple[str, int] = ("no", 0)
    depends_on: tuple[str, ...] = ()
    mounts: tuple[ComposeMount, ...] = ()
    #: For each network, the JSON that connects the container to it again.
    endpoints: Mapping[str, str] = {}
    #: The digest of the image for its platform.  Only the containerd store reports it.
    manifest_digest: str = ""
    #: The node fills this in before a take-over.  None if it is not known.
    writes: Writes | None = None
    #: by service, the conditions of `depends_on`
    conditions: Mapping[str, str] = {}
    #: The JSON that creates the container again.  It holds the environment, and never leaves the
    #: node.
    request: str = ""
    #: If a hand-back has created this container, the id of the one that it replaces.
    replaces: str = ""

    @property
    def has_run(self) -> bool:
        """Whether the container was ever started.  If not, its start time is in the year 0001."""
        return not self.started_at.startswith("0")

    @property
    def has_default_hostname(self) -> bool:
        """Whether its host name is one that an engine or swarmd has made up."""
        # A replacement has taken over the default host name of the container that it replaces.
        is_inherited = bool(self.replaces and re.fullmatch("[0-9a-f]{12}", self.hostname))
        return is_inherited or self.hostname == self.id[:12]
