"""Finds the secrets that the swarm's settings name, so that they are not removed or misused."""

from swarmd.model.routing.routes import ACME_BINDING, ACME_CA, ACME_DNS, ACME_DNS_SECRET, ACME_EMAIL
from swarmd.model.settings import API_CERTIFICATE, API_LISTEN, BACKUP_SECRET, BACKUP_TO
from swarmd.stacks.branches import list_followed
from swarmd.store.view import View

#: Maps each setting that names a secret to the setting that puts the secret to use, and to a phrase
#: that says what the secret is for.
_USES = {
    BACKUP_SECRET: (BACKUP_TO, "opens the swarm's backups"),
    API_CERTIFICATE: (API_LISTEN, "has the API's certificate"),
    ACME_CA: (ACME_EMAIL, "is needed to order certificates"),
    ACME_DNS_SECRET: (ACME_DNS, "is needed to order certificates"),
    ACME_BINDING: (ACME_EMAIL, "is needed to order certificates"),
}


def is_named(view: View, secret: str) -> bool:
    """Return whether a setting names the secret, even if that setting is not in use."""
    labels = view.cluster.spec.labels if view.cluster else {}
    return any(labels.get(label) == secret for label in _USES)


def why_needed(view: View, secret: str) -> str:
    """Return why the secret cannot be removed, or an empty string if no setting uses it."""
    labels = view.cluster.spec.labels if view.cluster else {}
    for label, (enabling_label, use) in _USES.items():
        if labels.get(enabling_label) and labels.get(label) == secret:
            command = f"swarmd swarm update --{label.partition('.')[2]}"
            return f"secret '{secret}' {use}: first name another one with `{command}`"
    for _, branch in list_followed(view.cluster):
        if secret in (branch.spec.git_secret, branch.spec.env_secret):
            command = f"swarmd stack follow --stop {branch.stack}"
            return f"secret '{secret}' is needed to follow a branch: first run `{command}`"
    return ""
