"""Fetches one commit of a git repository, with the git program."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import unquote

from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.lib.large_files import choose_large_temp_dir
from swarmd.model.deployment.branch import REF_PATTERN

_TIMEOUT_S = 300.0
_LOOKUP_TIMEOUT_S = 30.0
_MAX_ERROR_CHARS = 400
_HTTP_USER = re.compile(r"(https?://)[^/\s]*@", re.IGNORECASE)
_PASSWORD = re.compile(r"(://[^/\s:@]*):[^/\s]*@")
_HTTP_LOGIN = re.compile(r"(https?://)([^/:]*):([^/]*)@([^/]*)", re.IGNORECASE)
_DENIED = re.compile(
    r"Permission denied \(|Host key verification|Authentication failed|prompts disabled"
)
_SHORT_COMMIT = re.compile(r"couldn't find remote ref [0-9a-f]{7,39}\b")

#: The prefixes of git's variables that say how to connect.  Other variables are dropped, because
#: they may name another repository, as they do inside a hook.
_CONNECTION_VARIABLES = ("GIT_SSH", "GIT_SSL_", "GIT_CONFIG_", "GIT_ASKPASS", "GIT_EXEC_PATH")
_VARIABLES = {
    "GIT_TERMINAL_PROMPT": "0",
    "GIT_ALLOW_PROTOCOL": "file:git:http:https:ssh",
    "LC_ALL": "C",
}
_LOGIN_HELPER = '!printf %s "$SWARMD_GIT_LOGIN" #'
_OPTIONS = ("-c", f"core.hooksPath={os.devnull}", "-c", "maintenance.auto=false")


class LoginError(ProgramError):
    """git has no credentials that the server accepts, or does not know the server's key."""

    def __init__(self, failure: str) -> None:
        super().__init__(
            f"{failure}. git cannot ask you here: use `ssh-add` or a credential helper, until "
            "`git ls-remote URL` asks nothing"
        )
        #: the message without its advice
        self.failure = failure


class _OtherHashError(ProgramError):
    """The repository names its objects by another hash function."""


def redact(text: str) -> str:
    """Remove the credentials from each URL in a text."""
    return _PASSWORD.sub(r"\1@", _HTTP_USER.sub(r"\1", text))


def fetch(
    url: str,
    ref: str,
    folder: Path,
    *,
    environ: Mapping[str, str] | None = None,
    timeout_s: float = _TIMEOUT_S,
) -> str:
    """Write the files of a branch, tag, commit or `HEAD` into an empty folder; return the commit.

    The user's own git configuration gives the credentials.  No hook or filter runs, submodules stay
    empty, and the folder gets no `.git`.  Symbolic links are kept, and may point anywhere.
    Raises InvalidArgumentError or ProgramError.
    """
    _check_url_and_ref(url, ref)
    folder.mkdir(parents=True, exist_ok=True)
    online_env = _make_environment(environ)
    # Without the user's configuration, .gitattributes can name no filter program.
    offline_env = {"PATH": online_env.get("PATH", os.defpath), "GIT_CONFIG_NOSYSTEM": "1"}
    login_options = []
    if login := _HTTP_LOGIN.match(url):
        # Pass the login in a variable, because every user of this machine can read git's arguments.
        scheme, user, password, host = login.groups()
        online_env["SWARMD_GIT_LOGIN"] = unquote(f"username={user}\npassword={password}\n")
        helper = f"credential.{scheme}{host}.helper={_LOGIN_HELPER}"
        url = redact(url)
        login_options = ["-c", "credential.helper=", "-c", helper]

    def check_out(hash_name: str) -> str:
        with tempfile.TemporaryDirectory(
            prefix="swarmd-git-", dir=choose_large_temp_dir()
        ) as git_dir:

            def run(variables: Mapping[str, str], *args: str) -> str:
                return _run(
                    [f"--git-dir={git_dir}", *args], variables, f"{ref} of {url}", timeout_s
                )

            run(
                offline_env | {"GIT_DEFAULT_HASH": hash_name}, "init", "-q", "--bare", "--template="
            )
            run(online_env, *login_options, "fetch", "-q", "--depth=1", "--no-tags", "--", url, ref)
            commit = run(offline_env, "rev-parse", "--verify", "FETCH_HEAD^{commit}")
            run(offline_env, f"--work-tree={folder}", "read-tree", "--reset", "-u", commit)
        return commit

    try:
        return check_out("sha256" if re.fullmatch("[0-9a-f]{64}", ref) else "sha1")
    except _OtherHashError:
        return check_out("sha256")


def find_head(url: str, branch: str, *, environ: Mapping[str, str] | None = None) -> str:
    """Return a branch's newest commit without fetching it.  Raises as `fetch` does."""
    _check_url_and_ref(url, branch)
    ref = f"refs/heads/{branch}"
    source = f"{branch} of {url}"
    args = ("ls-remote", "--heads", "--", url, ref)
    output = _run(args, _make_environment(environ), source, _LOOKUP_TIMEOUT_S)
    if match := re.search(rf"^([0-9a-f]{{40,64}})\t{re.escape(ref)}$", output, re.MULTILINE):
        return match[1]
    raise ProgramError(f"{redact(url)} has no branch {branch}: push it, or name another")


def _check_url_and_ref(url: str, ref: str) -> None:
    if not url or url.startswith("-") or not url.isprintable():
        raise InvalidArgumentError(f"{redact(url)!r} is not the URL of a git repository")
    if not re.fullmatch(REF_PATTERN, ref):
        raise InvalidArgumentError(f"{ref!r} is not the name of a branch, a tag or a commit")


def _make_environment(environ: Mapping[str, str] | None) -> dict[str, str]:
    return {
        name: value
        for name, value in (os.environ if environ is None else environ).items()
        if not name.startswith("GIT_") or name.startswith(_CONNECTION_VARIABLES)
    } | _VARIABLES


def _run(args: Sequence[str], environ: Mapping[str, str], source: str, timeout_s: float) -> str:
    """Run git without a terminal, and return its output."""
    failure = f"cannot fetch {redact(source)}"
    try:
        process = subprocess.Popen(
            ["git", *_OPTIONS, *args],
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            errors="replace",
            start_new_session=True,
            umask=0o022,
        )
    except FileNotFoundError:
        raise ProgramError(f"{failure}: install git on {socket.gethostname()}") from None
    with process:
        try:
            output, errors = process.communicate(timeout=timeout_s)
        except subprocess.TimeoutExpired:
            raise ProgramError(
                f"{failure} within {timeout_s:g} seconds: check that its server answers"
            ) from None
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # with ssh or git-remote-https
    if process.returncode:
        raise _explain_failure(failure, errors)
    return output.strip()


def _explain_failure(failure: str, errors: str) -> ProgramError:
    cause = " ".join(redact(errors).replace("fatal: ", "").split())
    printable = "".join(filter(str.isprintable, cause))
    message = f"{failure}: {printable[:_MAX_ERROR_CHARS].rstrip('.')}"
    if _DENIED.search(cause):
        return LoginError(message)
    if "mismatched algorithms" in cause:
        return _OtherHashError(message)
    if _SHORT_COMMIT.search(cause):
        message += ". Give all digits of a commit, as `git rev-parse` prints them"
    return ProgramError(message)
