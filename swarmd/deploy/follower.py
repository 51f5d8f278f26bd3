"""The follower process: looks up a branch's newest commit, or deploys one, in a sandbox.

It reads a `FollowerJob` from standard input, and prints a `FollowerResult`.  If it fails for a
reason other than a faulty commit, it prints an error instead, and the leader tries again.
"""

import contextlib
import os
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import quote, urlsplit

import msgspec

from swarmd.defaults import FOLLOWER_SOCKET
from swarmd.deploy import git
from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.linux.ca_roots import read_roots
from swarmd.linux.sandbox import enter_sandbox
from swarmd.model.deployment.branch import BranchSpec
from swarmd.ports.follower import FollowerJob, FollowerResult
lazy from swarmd.deploy.followed_commit import send_commit

_CHECKOUT = Path("/repository")
_RESOLVER_FILES = ("/etc/hosts", "/etc/resolv.conf")
_CA_BUNDLE = "/etc/roots"
_LOGIN = "/etc/login"
_KEY = "/etc/key"
_KNOWN_HOSTS = "/etc/known_hosts"
_GIT_VARIABLES = {
    "PATH": "/usr/bin:/bin",
    "GIT_SSL_CAINFO": _CA_BUNDLE,
    "GIT_CONFIG_PARAMETERS": f"'credential.helper=store --file={_LOGIN}'",
    "GIT_SSH_COMMAND": f"ssh -i {_KEY} -oUserKnownHostsFile={_KNOWN_HOSTS} -oBatchMode=yes",
}
_PRIVATE_KEY = re.compile(r"-----BEGIN .*PRIVATE KEY-----", re.DOTALL)
_LOGIN_ADVICE = (
    "Follow with --git-secret, and store in that secret USER:TOKEN, or for ssh a private key and "
    "the server's line of known_hosts"
)


def main(socket_path: Path) -> None:
    """Run one job.  The API's socket must be in a folder of its own.  Raises SwarmError or OSError."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=FollowerJob)
    spec = msgspec.json.decode(job.spec, type=BranchSpec)
    files = {name: Path(name).read_bytes() for name in _RESOLVER_FILES if Path(name).exists()}
    files |= {_CA_BUNDLE: read_roots(), **_make_credential_files(spec.url, job.credentials)}
    proxies = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    environ = proxies | _GIT_VARIABLES
    os.environ.clear()
    enter_sandbox(socket_path.with_name("root"), {FOLLOWER_SOCKET: socket_path})
    try:
        with _provide_files(files):
            if job.commit:
                commit = git.fetch(spec.url, job.commit, _CHECKOUT, environ=environ)
            else:
                commit = git.find_head(spec.url, spec.branch, environ=environ)
    except git.LoginError as error:
        raise ProgramError(f"{error.failure}. {_LOGIN_ADVICE}") from error
    result = FollowerResult(commit=commit)
    if job.commit:
        result = send_commit(f"unix://{FOLLOWER_SOCKET}", _CHECKOUT, job, spec)
    sys.stdout.buffer.write(msgspec.json.encode(result))


def _make_credential_files(url: str, secret: bytes) -> dict[str, bytes]:
    text = secret.decode("utf-8-sig", errors="replace").replace("\r", "").strip()
    if url.startswith(("http://", "https://", "git://")):
        if not text:
            return {}
        if ":" not in text or "\n" in text:
            raise InvalidArgumentError("for this URL, --git-secret needs one line: USER:TOKEN")
        login = ":".join(quote(part, safe="") for part in text.split(":", 1))
        server = urlsplit(url)
        return {_LOGIN: f"{server.scheme}://{login}@{server.netloc}\n".encode()}
    key = _PRIVATE_KEY.search(text)
    known_hosts = _PRIVATE_KEY.sub("", text).strip()
    if not (key and known_hosts):
        raise InvalidArgumentError(
            "for ssh, --git-secret needs a private key and the server's line of known_hosts"
        )
    return {_KEY: f"{key[0]}\n".encode(), _KNOWN_HOSTS: f"{known_hosts}\n".encode()}


@contextlib.contextmanager
def _provide_files(files: Mapping[str, bytes]) -> Iterator[None]:
    """Write the files that git needs, and remove them before the commit's own files are read."""
    for name, data in files.items():
        Path(name).touch(0o600)
        Path(name).write_bytes(data)
    yield
    for name in files:
        Path(name).unlink()
