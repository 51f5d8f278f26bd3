"""API clients that reach a host's Docker Engine, or its swarmd, through ssh as root.

Forwarding the socket would need a second ssh login, by a user in the group docker.  So each request
goes through `docker system dial-stdio`, on the ssh connection that the command's scripts share.
"""

import base64
import ipaddress
import json
import socket
import subprocess
from collections.abc import Mapping

from cryptography import x509

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.swarm_mode import _scripts
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._slots import Inventory, list_standalone
from swarmd.client.http import Client, UncheckedClient, path
from swarmd.defaults import API_HOST, ENGINE_HOST
from swarmd.errors import UnavailableError

#: Marks the start of the API's stream, because a login script may print something first.
_READY = b"swarmd-ready\n"
#: The timeout of a request.  It is longer than the daemon's waits in `swarm init`, `join` and
#: `unlock`.
_TIMEOUT_S = 120.0


class _RootClient(UncheckedClient):
    """A client of one socket of a host.

    A check would be remembered by `host`, which is the same for Docker's socket and swarmd's.
    """

    def __init__(self, login: str, socket_url: str) -> None:
        super().__init__(remote.url(login), _TIMEOUT_S)
        self._login = login
        self._script = (
            f"[ -S {socket_url.removeprefix('unix://')} ] && echo {_READY.decode().strip()} && "
            f"exec docker -H {socket_url} system dial-stdio"
        )
        self._processes: list[subprocess.Popen[bytes]] = []

    def _connect(self) -> socket.socket:
        client_socket, ssh_socket = socket.socketpair()
        with ssh_socket:
            process = subprocess.Popen(
                remote.build_argv(self._login, self._script),
                stdin=ssh_socket.fileno(),
                stdout=ssh_socket.fileno(),
                stderr=subprocess.DEVNULL,
            )
        self._processes = [process, *(other for other in self._processes if other.poll() is None)]
        client_socket.settimeout(_TIMEOUT_S)
        greeting = b""
        try:
            while not greeting.endswith(_READY):
                if not (byte := client_socket.recv(1)):
                    raise ConnectionResetError("it has no such socket, or ssh has failed")
                greeting += byte
        except OSError as error:
            client_socket.close()
            raise UnavailableError(f"the API on {self._login} does not answer: {error}") from error
        return client_socket


def connect_engine(login: str) -> Client:
    """Return a client of Docker's socket on the host."""
    return _RootClient(login, ENGINE_HOST)


def connect_swarmd(login: str) -> Client:
    """Return a client of swarmd's socket on the host."""
    return _RootClient(login, API_HOST)


def read_answers(output: str) -> Mapping[str, str]:
    """Return the values that a script has printed as `swarmd.KEY=VALUE`."""
    lines = (line.partition("swarmd.")[2].partition("=") for line in output.splitlines())
    return {key: text.strip() for key, _, text in lines}


def _read_inventory(login: str, answers: Mapping[str, str]) -> Inventory:
    mount_points = base64.b64decode(answers["shared"]).decode(errors="replace")
    engine = connect_engine(login)
    inventory = Inventory(
        containers=engine.list("/containers/json", {"all": "1"}),
        volumes={volume["Name"]: volume for volume in engine.get("/volumes")["Volumes"] or ()},
        shared_folders=[folder.replace("\\040", " ") for folder in mount_points.split()],
        dependent_units=answers["units"].split(),
    )
    for container in list_standalone(inventory):
        if details := engine.find(path("containers", container["Id"], "json")):
            container["HostConfig"] = details["HostConfig"]
    return inventory


def read_host(login: str) -> DockerHost:
    """Describe a host of Docker's swarm.  Raises SwarmError."""
    info = connect_engine(login).get("/info")
    answers = read_answers(remote.run(login, _scripts.survey(info["DockerRootDir"])))
    state = json.loads(base64.b64decode(answers["state"]) or "{}")
    expires_at = 0
    if certificate := base64.b64decode(answers["certificate"]):
        expires_at = int(
            x509.load_pem_x509_certificate(certificate).not_valid_after_utc.timestamp()
        )
    ranges = (ipaddress.ip_network(text, strict=False) for text in answers["subnets"].split())
    return DockerHost(
        login=login,
        info=info,
        inventory=_read_inventory(login, answers),
        listen_address=state.get("ListenAddr", ""),
        data_path_address=state.get("DataPathAddr", ""),
        expires_at=expires_at,
        # Skip the two /1 routes by which VPNs replace the default route.
        subnets=tuple(sorted({str(subnet) for subnet in ranges if subnet.prefixlen > 1})),
        has_set_aside_swarm="aside" in answers,
        has_mounted_swarm="mounted" in answers,
    )
