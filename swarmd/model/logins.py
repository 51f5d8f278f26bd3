"""Recognizes a registry's refusal for want of a login, and says what to do about it."""

import re

from swarmd.model.names import registry_of

_REFUSED = re.compile(
    r"no basic auth credentials|unauthorized|authentication required|authorization failed"
    r"|(?<!permission )\bdenied\b",
    re.IGNORECASE,
)


def login_advice(error: str, image: str, *, has_login: bool) -> str:
    """A sentence for an error of a pull or a look-up; empty if a login would not help.

    Many registries answer the same for an image that does not exist.
    """
    if not _REFUSED.search(error.replace(image.partition("@")[0], "")):
        return ""
    registry = registry_of(image)
    doubt = "the login may be missing or out of date" if has_login else "it needs a login"
    again = " again" if has_login else ""
    return (
        f"If the image's name is right, {doubt}: run `docker login {registry}`, "
        f"then deploy or update{again} with --with-registry-auth."
    )
