"""Fetches one commit of a git repository, with the git program."""

import contextlib
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from swarmd.errors import InvalidArgumentError, ProgramError

_TIMEOUT_S, _LOOKUP_TIMEOUT_S = 300.0, 30.0
_MAX_ERROR_CHARS = 400
_REF = re.compile(r"\w[\w./+@-]*")
_HTTP_USER = re.compile(r"(https?://)[^/\s]*@", re.IGNORECASE)
_PASSWORD = re.compile(r"(://[^/\s:@]*):[^/\s]*@")

#: Of git's variables, those that say how to connect.  Others, as in a hook, name another repository.
_CONNECTION_VARIABLES = ("GIT_SSH", "GIT_SSL_", "GIT_CONFIG_", "GIT_ASKPASS", "GIT_EXEC_PATH")
_VARIABLES = {"GIT_TERMINAL_PROMPT": "0", "GIT_ALLOW_PROTOCOL": "file:git:http:https:ssh"}
_OPTIONS = ("-c", f"core.hooksPath={os.devnull}", "-c", "maintenance.auto=false")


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
    _check(url, ref)
    folder.mkdir(parents=True, exist_ok=True)
    online = _make_environment(environ)
    # Without the user's configuration, .gitattributes can name no filter program.
    offline = {"PATH": online.get("PATH", os.defpath), "GIT_CONFIG_NOSYSTEM": "1"}
    with tempfile.TemporaryDirectory(prefix="swarmd-git-") as git_dir:

        def run(variables: Mapping[str, str], *args: str) -> str:
            return _run([f"--git-dir={git_dir}", *args], variables, f"{ref} of {url}", timeout_s)

        run(offline, "init", "--quiet", "--bare", "--template=")
        run(online, "fetch", "--quiet", "--depth=1", "--no-tags", "--", url, ref)
        commit = run(offline, "rev-parse", "--verify", "FETCH_HEAD^{commit}")
        run(offline, f"--work-tree={folder}", "read-tree", "--reset", "-u", commit)
    return commit


def find_head(url: str, branch: str, *, environ: Mapping[str, str] | None = None) -> str:
    """Return a branch's newest commit without fetching it.  Raises as `fetch` does."""
    _check(url, branch)
    ref, source = f"refs/heads/{branch}", f"{branch} of {url}"
    args = ("ls-remote", "--heads", "--", url, ref)
    listed = _run(args, _make_environment(environ), source, _LOOKUP_TIMEOUT_S)
    if found := re.search(rf"^([0-9a-f]{{40,64}})\t{re.escape(ref)}$", listed, re.MULTILINE):
        return found[1]
    raise ProgramError(f"{redact(url)} has no branch {branch}: push it, or name another")


def _check(url: str, ref: str) -> None:
    if not url or url.startswith("-") or not url.isprintable():
        raise InvalidArgumentError(f"{redact(url)!r} is not the URL of a git repository")
    if not _REF.fullmatch(ref):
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
        raise ProgramError(f"{failure}: install git") from None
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
        cause = " ".join(redact(errors).replace("fatal: ", "").split())
        printable = "".join(filter(str.isprintable, cause))
        raise ProgramError(f"{failure}: {printable[:_MAX_ERROR_CHARS]}")
    return output.strip()
