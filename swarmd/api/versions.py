"""Negotiates the version of Docker's API with a client, and reads the version from a path.

Every version that the engine accepts is accepted: a client may have agreed on one with the engine
itself.  Clients that ask are offered the newest that both the engine and swarmd know.  Until the
engine has answered once, no version is too new.
"""

import msgspec

from swarmd.engine.version import NEWEST_API, NEWEST_OFFERED_API, ApiVersion, parse_version
from swarmd.errors import BadRequestError

#: The oldest API that any supported engine still serves (Docker 1.12).
_OLDEST_OFFERED = ApiVersion(1, 24)
#: The calls whose bodies hold the specs of services.
_ROUTES_WITH_SPECS = (
    "service_create",
    "service_update",
    "plan",
    "whatif",
    "stack_plan",
    "stack_apply",
    "stack_deploy",
)


class EngineFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The engine's last known versions and properties, for the headers of every response."""

    newest: ApiVersion = NEWEST_API
    oldest: ApiVersion = _OLDEST_OFFERED
    #: The engine's `Server` header.  It is empty until the engine has answered once.
    server: str = ""
    os: str = "linux"
    experimental: str = "false"
    #: The default builder: "1", or "2" for BuildKit.  It is empty until the engine has answered.
    builder: str = ""

    @property
    def offered(self) -> ApiVersion:
        """The version that swarmd announces to clients that negotiate one."""
        return min(self.newest, NEWEST_OFFERED_API)

    @property
    def default(self) -> ApiVersion:
        """The version for clients that name none, which may need fields that later ones lack."""
        return min(self.newest, NEWEST_API)

    def accepts(self, version: ApiVersion) -> bool:
        """Whether the engine was seen to accept this version."""
        return self.oldest <= version <= self.newest

    def nearest(self, version: ApiVersion) -> ApiVersion:
        """Return the closest version that this engine accepts to the one that a client agreed on."""
        return max(self.oldest, min(version, self.offered))

    @property
    def headers(self) -> dict[str, str]:
        """The headers of every answer."""
        return {
            "Server": self.server or "swarmd",
            "Api-Version": str(self.offered),
            "Ostype": self.os,
            "Docker-Experimental": self.experimental,
        }


def split_version(raw_path: str) -> tuple[ApiVersion | None, str]:
    """`/v1.43/nodes` → (1.43, `/nodes`); `/nodes` → (None, `/nodes`)."""
    if not raw_path.startswith("/v"):
        return None, raw_path
    first, slash, rest = raw_path[2:].partition("/")
    version = parse_version(first)
    return (None, raw_path) if version is None else (version, slash + rest)


def agreed(asked: ApiVersion | None, facts: EngineFacts) -> ApiVersion:
    """Return the version to answer in.

    Raises Docker's BadRequestError if `asked` is unsupported.
    """
    if asked is None:
        return facts.default
    if asked > facts.newest and facts.server:
        raise BadRequestError(
            f"client version {asked} is too new. Maximum supported API version is {facts.newest}"
        )
    if asked < facts.oldest:
        raise BadRequestError(
            f"client version {asked} is too old. Minimum supported API version is {facts.oldest}, "
            "please upgrade your client to a newer version"
        )
    return asked


def for_handler(
    name: str, asked: ApiVersion | None, version: ApiVersion, offered: ApiVersion | None = None
) -> ApiVersion:
    """Return the API version in which the handler `name` reads a request.

    A client that names a version gets that version.  For a client that names none, such as swarmd's
    own, there are two exceptions to the default.

    A service's spec is read in the newest version.  Otherwise the spec would lose fields because
    this manager's engine is old, although its tasks may run on other nodes.  A network is shown in
    the `offered` version, which only adds fields to the default one.
    """
    if asked is not None:
        return version
    if name == "network_inspect":
        return offered or version
    return NEWEST_OFFERED_API if name in _ROUTES_WITH_SPECS else version
