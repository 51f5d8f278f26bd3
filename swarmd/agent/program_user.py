"""Decides which user a container's program runs as, and so who owns its private secrets.  Pure.

Many images start as root, and change their user themselves.  A file has one owner, so the most
direct evidence for that user wins.  Root can read the file in any case.

An image's author writes all inputs, and the daemon does nothing else meanwhile.  So the work must
grow no faster than their size.
"""

import posixpath
import re
import string
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.model.containers.capabilities import effective_capabilities
from swarmd.model.spec import ContainerSpec
from swarmd.ports.engine import Program

ROOT = 0
_NOBODY = 65534
_MAX_UID = 2**31 - 1
#: The variables by which images are told their user: LinuxServer's, and Gitea's.
_USER_VARIABLES = ("PUID", "USER_UID")
#: Matches a command that changes the user, and captures that user.
_USER_CHANGE = re.compile(
    r"""(?:\b(?:gosu|su-exec|setuidgid|(?:chpst|runuser|sudo)(?:\ -[EH])*\ -u)\ +"""
    r"""|--(?:reuid|chuid|userspec)[=\ ]"""
    r"""|(?<![\w-])su\ +(?:-s\ +\S+\ +|-[lmp]?\ +){0,4})"""
    r"""["']?([\w${}][\w${}.-]*)"""
)
#: An init such as `tini --`, or a shell, may come before the script in a command.
_SCRIPT_POSITIONS = 4
#: The script is looked for in this many folders of `PATH`.
_MAX_FOLDERS = 16
#: A longer value of a variable is no user's name.
_MAX_NAME_CHARS = 32


class _Account(NamedTuple):
    name: str
    uid: int
    home: str


def list_script_paths(program: Program) -> list[str]:
    """Return the paths at which the container may have the script that starts its program."""
    folders = [*program.variables.get("PATH", "").split(":")[:_MAX_FOLDERS], ""]
    paths = []
    for word in program.command[:_SCRIPT_POSITIONS]:
        if not re.fullmatch(r"[\w./][\w./-]*", word):
            continue
        if "/" in word:
            paths.append(word)
        elif word.endswith(".sh") or "entrypoint" in word:
            paths += (posixpath.join(folder, word) for folder in folders)
    return list(dict.fromkeys(posixpath.join("/", program.working_dir, path) for path in paths))


def choose_owner(
    container: ContainerSpec, program: Program, passwd: str, scripts: Sequence[str]
) -> int:
    """Return the uid of the program's user, given the container's `/etc/passwd` and start scripts."""
    accounts = _parse_passwd(passwd)
    uids_by_name = {account.name: account.uid for account in reversed(accounts)}
    first_user = _resolve(program.user.partition(":")[0], uids_by_name)
    if first_user != ROOT or not _has_capability(container, "CAP_SETUID"):
        return first_user
    later_users = _list_later_users(program, accounts, scripts)
    uids = (_resolve(name, uids_by_name) for name in later_users)
    return next((uid for uid in uids if uid != ROOT), ROOT)


def needs_group_access(container: ContainerSpec, program: Program) -> bool:
    """Whether the container starts as a root that cannot read the files of other users."""
    is_root = program.user.partition(":")[0] in ("", "0", "root")
    return is_root and not _has_capability(container, "CAP_DAC_OVERRIDE")


def _list_later_users(
    program: Program, accounts: Sequence[_Account], scripts: Sequence[str]
) -> Iterator[str]:
    """Yield the users to which a container may change from root, the most likely first."""
    yield from (program.variables.get(name, "") for name in _USER_VARIABLES)
    names = {key: text for key, text in program.variables.items() if len(text) <= _MAX_NAME_CHARS}
    for script in (" ".join(program.command), *scripts):
        lines = (line for line in script.splitlines() if not line.lstrip().startswith("#"))
        # The last change is the one that starts the program.  Earlier ones prepare it.
        for user in reversed(_USER_CHANGE.findall("\n".join(lines))):
            yield string.Template(user).safe_substitute(names)
    # Apache and PHP-FPM change to www-data by themselves, and work below its home.
    working_dir = f"{program.working_dir}/"
    for account in accounts:
        has_home = account.home not in ("", "/")
        if has_home and working_dir.startswith(f"{account.home}/"):
            yield account.name
    # A distribution's own accounts end with nobody.  The image has added those after it.
    for account in reversed(accounts):
        if account.uid == _NOBODY:
            break
        yield account.name


def _resolve(user: str, uids_by_name: Mapping[str, int]) -> int:
    """Return the uid of a user's name or number, or `ROOT` if there is no such user."""
    if _is_uid(user):
        return int(user)
    return uids_by_name.get(user, ROOT)


def _parse_passwd(text: str) -> list[_Account]:
    accounts = []
    for line in text.splitlines():
        match line.split(":"):
            case [name, _, uid, _, _, home, _] if _is_uid(uid):
                accounts.append(_Account(name, int(uid), home))
    return accounts


def _is_uid(text: str) -> bool:
    return re.fullmatch("[0-9]{1,10}", text) is not None and int(text) <= _MAX_UID


def _has_capability(container: ContainerSpec, name: str) -> bool:
    """Whether the container has a capability that Docker grants by default."""
    added, dropped = effective_capabilities(container.capability_add, container.capability_drop)
    return name in added or (name not in dropped and ("ALL" in added or "ALL" not in dropped))
