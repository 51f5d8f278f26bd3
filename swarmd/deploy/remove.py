"""Removes objects of a stack."""

from collections.abc import Sequence

from swarmd.client.http import ApiError, Client, Json, filters, path
from swarmd.client.polling import retry
from swarmd.deploy.messages import Messages
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL


def name_of(found: Json) -> str:
    """Return the name of a network, or of an object with a spec."""
    return str(found.get("Name") or found["Spec"]["Name"])


def remove_all(client: Client, kind: str, found: Sequence[Json], messages: Messages) -> int:
    """Remove the objects in order of name, and return the number of failures.

    Generated secrets and an app's parameters stay, as the volumes do.
    """
    failures = 0
    for item in sorted(found, key=name_of):
        if item.get("Spec", {}).get("Generator"):
            messages.progress(f"Keeping generated secret {name_of(item)}: data may depend on it")
            continue
        if kind == "config" and APP_RECORD_LABEL in (item["Spec"].get("Labels") or {}):
            messages.progress(f"Keeping config {name_of(item)}: the app's data depends on it")
            continue
        object_id = item.get("ID") or item["Id"]
        messages.progress(f"Removing {kind} {name_of(item)}")
        try:
            client.delete(path(f"{kind}s", object_id))
        except ApiError as error:
            if error.is_not_found:
                continue  # somebody else, or the end of its last task, has removed it
            failures += 1
            messages.warn(f"Failed to remove {kind} {object_id}: {error}")
    return failures


def remove_app_record(client: Client, stack: str, messages: Messages) -> None:
    """Remove the config with an app's parameters, after its volumes."""
    labels = [APP_RECORD_LABEL, f"{NAMESPACE_LABEL}={stack}"]
    for config in retry(lambda: client.list("/configs", filters({"label": labels}))):
        messages.progress(f"Removing config {name_of(config)}")
        client.delete(path("configs", config["ID"]))
