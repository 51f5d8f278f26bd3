"""Reads the form in which an administrator enters the swarm's first backup repository.

The browser generates the repository's password.  The plan returns the file that is needed to
rebuild the swarm from its backups.  Nothing is stored until the plan is applied, so the user has
that file before any backup depends on it.
"""

import msgspec

from swarmd.console.client import Client, Json
from swarmd.errors import InvalidArgumentError
from swarmd.model.setting_types import LOCATION
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.credentials import (
    LASTING_KEYS,
    PASSWORD,
    REGION,
    format_credentials,
    read_credentials,
)
from swarmd.model.storage.protection import Options


class NewRepository(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The fields of the form.  Only S3 has keys and a region."""

    location: str
    password: str
    key_id: str = ""
    secret_key: str = ""
    region: str = ""

    def __repr__(self) -> str:
        return "NewRepository(...)"

    def make_options(self) -> Options:
        """Turn the form into the options of a protection.  Raises InvalidArgumentError."""
        location = LOCATION.parse("Location", self.location.strip())
        variables = {PASSWORD: self.password.strip()}
        if location.startswith("s3:"):
            keys = (self.key_id.strip(), self.secret_key.strip())
            if not all(keys):
                raise InvalidArgumentError(
                    "A bucket needs keys. Enter its access key and secret key."
                )
            variables.update(zip(LASTING_KEYS, keys, strict=True))
            if region := self.region.strip():
                variables[REGION] = region
        if not all(text.isprintable() for text in variables.values()):
            raise InvalidArgumentError("A field has a line break or the like. Copy it again.")
        credentials = format_credentials(location, variables)
        read_credentials(credentials.encode(), "The repository")
        return Options(location=location, credentials=credentials)


def has_repository(swarm: Json) -> bool:
    """Whether the swarm has a backup repository.  `swarm` is the answer of `GET /swarm`."""
    return bool((swarm["Spec"].get("Labels") or {}).get(BACKUP_TO))


async def describe_repository(client: Client) -> Json:
    """Tell the page whether a repository is set, or a protection has to ask for one."""
    return {"isSet": has_repository(await client.get("/swarm"))}
