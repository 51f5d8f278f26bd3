"""Refuses the valid Compose keys that this version of swarmd does not support.

Such a key is read, checked, merged and printed like any other.  Only a deployment refuses it,
before anything is created, and names its file and line.  A manager would refuse it too, but cannot
name the file.  When you implement one of these features, remove its check here.
"""

from swarmd.compose import model
from swarmd.compose.errors import NotYetError
from swarmd.compose.format.schema import REFUSED, is_set
from swarmd.compose.load import Loaded
from swarmd.compose.reading.document import Place


def refuse_not_yet(loaded: Loaded) -> None:
    """Raises NotYetError for the first unsupported feature."""
    for name, secret in loaded.model["secrets"].items():
        if "driver" in secret and not secret.get("external"):
            at = loaded.place("secrets", name, "driver")
            what = f"the driver {secret['driver']}"
            raise _unsupported(at, what, "give the data with file or environment")
    for name, service in sorted(loaded.model["services"].items()):
        _refuse_service(loaded, name, service)


def _refuse_service(loaded: Loaded, name: str, service: model.Service) -> None:
    for key, why in REFUSED.items():
        if loaded.is_compose and is_set(service.get(key)):
            raise NotYetError(loaded.place("services", name, key).refusal(why), key)
    if "config" in service.get("credential_spec", {}):
        at = loaded.place("services", name, "credential_spec", "config")
        raise _unsupported(
            at, "a credential spec that is a config", "remove it, as it is only for Windows"
        )


def _unsupported(at: Place, what: str, advice: str) -> NotYetError:
    return NotYetError(at.refusal(f"{what} is not supported yet: {advice}"), what)
