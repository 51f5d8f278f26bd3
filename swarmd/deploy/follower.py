"""The follower process: looks up a branch's newest commit, or deploys one, in a sandbox.

It reads a `FollowerJob` from standard input, and prints a `FollowerResult`.  After a failure that
is not the commit's it prints an error instead, and the leader tries again.
"""

import contextlib
import os
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import quote, urlsplit

import msgspec

from swarmd.client.http import Client
from swarmd.defaults import FOLLOWER_SOCKET
from swarmd.deploy import git
from swarmd.deploy.messages import SILENT
from swarmd.deploy.revision import terms_of
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.linux.ca_roots import read_roots
from swarmd.linux.sandbox import enter_sandbox
from swarmd.model.branch import BranchSpec, describe_commit
from swarmd.ports.follower import FollowerJob, FollowerResult

_CHECKOUT = Path("/repository")
_RESOLVER_FILES = ("/etc/hosts", "/etc/resolv.conf")
_ROOTS, _LOGIN, _KEY, _KNOWN_HOSTS = "/etc/roots", "/etc/login", "/etc/key", "/etc/known_hosts"
_GIT_VARIABLES = {
    "PATH": "/usr/bin:/bin",
    "GIT_SSL_CAINFO": _ROOTS,
    "GIT_CONFIG_PARAMETERS": f"'credential.helper=store --file={_LOGIN}'",
    "GIT_SSH_COMMAND": f"ssh -i {_KEY} -oUserKnownHostsFile={_KNOWN_HOSTS} -oBatchMode=yes",
}
_PRIVATE_KEY = re.compile(r"-----BEGIN .*PRIVATE KEY-----", re.DOTALL)
_TRANSIENT = (
    ErrorCode.NO_LEADER,
    ErrorCode.NO_QUORUM,
    ErrorCode.NOT_AUTHENTICATED,
    ErrorCode.NOT_MANAGER,
    ErrorCode.OUT_OF_SEQUENCE,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.UNAVAILABLE,
    ErrorCode.UNREACHABLE,
)


def main(socket_path: Path) -> None:
    """Do one job.  The API's socket is in a folder of its own.  Raises SwarmError or OSError."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=FollowerJob)
    spec = msgspec.json.decode(job.spec, type=BranchSpec)
    files = {name: Path(name).read_bytes() for name in _RESOLVER_FILES if Path(name).exists()}
    files |= {_ROOTS: read_roots(), **_make_credential_files(spec.url, job.credentials)}
    proxies = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    environ = proxies | _GIT_VARIABLES
    os.environ.clear()
    enter_sandbox(socket_path.with_name("root"), {FOLLOWER_SOCKET: socket_path})
    with _provide(files):
        if job.commit:
            commit = git.fetch(spec.url, job.commit, _CHECKOUT, environ=environ)
        else:
            commit = git.find_head(spec.url, spec.branch, environ=environ)
    refusal = _deploy(job, spec) if job.commit else ""
    sys.stdout.buffer.write(msgspec.json.encode(FollowerResult(commit=commit, refusal=refusal)))


def _make_credential_files(url: str, secret: bytes) -> dict[str, bytes]:
    text = secret.decode(errors="replace").replace("\r", "").strip()
    if url.startswith(("http://", "https://", "git://")):
        if not text:
            return {}
        if ":" not in text or "\n" in text:
            raise InvalidArgumentError("for this URL, --git-secret needs one line: USER:TOKEN")
        login, server = ":".join(quote(part, safe="") for part in text.split(":", 1)), urlsplit(url)
        return {_LOGIN: f"{server.scheme}://{login}@{server.netloc}\n".encode()}
    key, known_hosts = _PRIVATE_KEY.search(text), _PRIVATE_KEY.sub("", text).strip()
    if not (key and known_hosts):
        raise InvalidArgumentError(
            "for ssh, --git-secret needs a private key and the server's line of known_hosts"
        )
    return {_KEY: f"{key[0]}\n".encode(), _KNOWN_HOSTS: f"{known_hosts}\n".encode()}


@contextlib.contextmanager
def _provide(files: Mapping[str, bytes]) -> Iterator[None]:
    """Write the files that git needs, and remove them before the commit's own files are read."""
    for name, data in files.items():
        Path(name).touch(0o600)
        Path(name).write_bytes(data)
    yield
    for name in files:
        Path(name).unlink()


def _deploy(job: FollowerJob, spec: BranchSpec) -> str:
    """Send the project as `swarmd up` does, and return the refusal if there is one."""
    # Most jobs only look up a commit, and these are slow to import.
    from swarmd.deploy.checkout import open_checkout  # noqa: PLC0415
    from swarmd.deploy.pipeline import Request, plan_project  # noqa: PLC0415
    from swarmd.deploy.project import Asked  # noqa: PLC0415

    asked = Asked(files=spec.files, name=job.stack, directory=spec.directory)
    request = Request(profiles=spec.profiles, remove_orphans=spec.remove_orphans)
    terms = terms_of(describe_commit(job.commit), is_atomic=False, timeout=0)
    try:
        project = open_checkout(_CHECKOUT, asked, job.variables.decode("utf-8-sig"), SILENT.warn)
        plan = plan_project(Client(f"unix://{FOLLOWER_SOCKET}"), project, request, SILENT.warn)
        plan.rehearse(plan.specs)
        plan.deploy(plan.prepare(SILENT), terms, SILENT)
    except (SwarmError, OSError, UnicodeError) as error:
        if _is_transient(error):
            raise
        return str(error).encode(errors="replace").decode()
    return ""


def _is_transient(error: BaseException | None) -> bool:
    if error is None:
        return False
    is_outage = isinstance(error, SwarmError) and error.code in _TRANSIENT
    return is_outage or isinstance(error, ConnectionError) or _is_transient(error.__cause__)
