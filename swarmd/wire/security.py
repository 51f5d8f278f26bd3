"""A container's privileges as the engine's security options."""

import base64
import binascii

from swarmd.errors import InvalidArgumentError
from swarmd.model.spec import Privileges


def security_options(privileges: Privileges | None) -> tuple[str, ...]:
    """Return `HostConfig.SecurityOpt`.

    Raises InvalidArgumentError for an unreadable seccomp profile.
    """
    if privileges is None:
        return ()
    options = []
    if privileges.no_new_privileges:
        options.append("no-new-privileges=true")
    if credentials := privileges.credential_spec:
        if credentials.file:
            options.append(f"credentialspec=file://{credentials.file}")
        elif credentials.registry:
            options.append(f"credentialspec=registry://{credentials.registry}")
    if seccomp := privileges.seccomp:
        if seccomp.mode == "unconfined":
            options.append("seccomp=unconfined")
        elif seccomp.mode == "custom":
            options.append(f"seccomp={_profile(seccomp.profile)}")
    if privileges.apparmor and privileges.apparmor.mode == "disabled":
        options.append("apparmor=unconfined")
    return (*options, *_selinux_options(privileges))


def _selinux_options(privileges: Privileges) -> list[str]:
    context = privileges.selinux_context
    if context is None:
        return []
    if context.disable:
        return ["label=disable"]
    parts = {
        "user": context.user,
        "role": context.role,
        "type": context.type,
        "level": context.level,
    }
    return [f"label={name}:{value}" for name, value in parts.items() if value]


def _profile(encoded: str) -> str:
    try:
        return base64.b64decode(encoded, validate=True).decode()
    except (binascii.Error, UnicodeDecodeError) as error:
        raise InvalidArgumentError(f"seccomp profile is not base64 of JSON: {error}") from error
