"""What a host says of itself, and what a package is for."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from swarmd.errors import InvalidArgumentError

ARCHITECTURES = ("amd64", "arm64")
_OLDEST_FOR_PACKAGE = {"debian": 12, "ubuntu": 22}
_OLDEST_FOR_BUILD = {"debian": 12, "ubuntu": 24}
_ARCHIVE = b"!<arch>\n"
#: Prints a line for each fact, and changes nothing.  A login script may print other lines.
SURVEY = r"""
say() { key=$1; shift; echo "swarmd.$key=$*"; }
docker=$(command -v docker) snap=
# The snap's command is confined, and may not open swarmd's socket.
case $docker in /snap/*) docker=/snap/docker/current/bin/docker; snap=yes; esac
for verb in is-enabled is-active; do systemctl $verb snap.docker.dockerd >/dev/null 2>&1 && snap=yes; done
[ -z "$snap" ] || say snap "$(snap get docker data-root 2>/dev/null || echo /var/snap/docker/common/var-lib-docker)"
info() { timeout 60 "$docker" -H "unix://$1" info --format "$2" 2>/dev/null; }
say system "$(. /etc/os-release && echo "$ID $VERSION_ID")"
say architecture $(dpkg --print-architecture 2>/dev/null)
say boot $(cat /proc/sys/kernel/random/boot_id)
[ -d /run/systemd/system ] && say systemd yes
{ command -v dockerd || command -v docker; } >/dev/null && say docker yes
say engine $(info /var/run/docker.sock '{{if .ServerVersion}}{{.Swarm.LocalNodeState}}{{end}}')
say version $(dpkg-query -Wf '${db:Status-Status} ${Version}' swarmd 2>/dev/null | sed -n 's/^installed //p')
[ -e /var/lib/swarmd/node.json ] && say stored yes
swarm=$(info /run/swarmd.sock '{{.Swarm.LocalNodeState}} {{.Swarm.NodeID}}')
say swarm $swarm
case $swarm in pending* | error*)
  say error "$(info /run/swarmd.sock '{{.Swarm.Error}}')"
  say managers $(info /run/swarmd.sock '{{range .Swarm.RemoteManagers}}{{.NodeID}} {{end}}')
esac
say members $(timeout 60 swarmd -H unix:///run/swarmd.sock node ls --quiet 2>/dev/null)
say addresses $(ip -o addr show up scope global | awk '$2 !~ /^(docker|br-|virbr|veth)/ && !/temporary/ {print $4 "@" $2}')
"""


@dataclass(frozen=True)
class Facts:
    """One host's answer to `SURVEY`."""

    #: as the user wrote it: USER@HOST
    name: str
    system: str = ""
    architecture: str = ""
    #: differs between hosts, and changes with each boot
    boot: str = ""
    has_systemd: bool = False
    has_docker: bool = False
    #: the state of the engine's own swarm mode; empty if the engine does not answer
    engine: str = ""
    #: of the package, if it is installed completely
    version: str = ""
    has_stored_node: bool = False
    #: swarmd's `LocalNodeState`; empty if it does not answer
    state: str = ""
    node_id: str = ""
    #: the ids of its swarm's nodes, if it is a manager with a leader
    members: tuple[str, ...] = ()
    #: each with its prefix length
    addresses: tuple[str, ...] = ()
    #: the address by which ssh reaches it; behind 1:1 NAT it is on no interface
    ssh_address: str = ""
    #: what swarmd says of the state "error"
    error: str = ""
    #: in the states "pending" and "error": the ids of the managers that it knows
    managers: tuple[str, ...] = ()
    #: the name of the interface of each of the `addresses`
    interfaces: tuple[str, ...] = ()
    #: the data directory of Docker's snap; empty unless that is in use
    snap_root: str = ""

    @property
    def can_run_package(self) -> bool:
        """Whether its system is one that the package is for."""
        return self.has_systemd and self._is_at_least(_OLDEST_FOR_PACKAGE)

    @property
    def can_build_package(self) -> bool:
        """Whether its system has a Python that is new enough for swarmd."""
        return self.architecture in ARCHITECTURES and self._is_at_least(_OLDEST_FOR_BUILD)

    def _is_at_least(self, oldest: Mapping[str, int]) -> bool:
        system, _, release = self.system.partition(" ")  # Debian's testing has no number
        return system in oldest and (not release or int(release.split(".")[0]) >= oldest[system])

    @property
    def lacks_swarmd(self) -> bool:
        """Whether it has neither the package nor a daemon that was installed otherwise."""
        return not self.state and not self.version


def facts_of(name: str, output: str) -> Facts:
    """Read what `SURVEY` printed."""
    lines = (line.partition("swarmd.")[2].partition("=") for line in output.splitlines())
    said = {key: value.strip() for key, _, value in lines}
    state, _, node_id = said.get("swarm", "").partition(" ")
    addresses = [word.partition("@") for word in said.get("addresses", "").split()]
    return Facts(
        name=name,
        system=said.get("system", ""),
        architecture=said.get("architecture", ""),
        boot=said.get("boot", ""),
        has_systemd="systemd" in said,
        has_docker="docker" in said,
        engine=said.get("engine", ""),
        version=said.get("version", ""),
        has_stored_node="stored" in said,
        state=state,
        node_id=node_id,
        members=tuple(said.get("members", "").split()),
        addresses=tuple(address for address, _, _ in addresses),
        error=said.get("error", ""),
        managers=tuple(said.get("managers", "").split()),
        interfaces=tuple(interface for _, _, interface in addresses),
        snap_root=said.get("snap", ""),
    )


@dataclass(frozen=True)
class Package:
    """A .deb of swarmd, or with `is_source` the bundle from which a host builds one."""

    version: str
    architecture: str
    data: bytes = b""
    is_source: bool = False


def head_of(data: bytes) -> bytes:
    """The part of a .deb that describes it; empty if the file is none, or is cut short."""
    ends = [len(_ARCHIVE)]
    while len(ends) < 4 and (size := data[ends[-1] + 48 : ends[-1] + 58].strip()).isdigit():
        ends.append(ends[-1] + 60 + int(size) + int(size) % 2)
    is_whole = data.startswith(_ARCHIVE) and len(ends) == 4 and ends[3] <= len(data)
    return data[: ends[2] + 60] if is_whole else b""


def package_of(file: str, data: bytes, control: str) -> Package:
    """`control` is what dpkg read in the file's head.  Raises InvalidArgumentError."""
    fields = dict(line.partition(": ")[::2] for line in control.splitlines())
    if fields.get("Package") != "swarmd":
        raise InvalidArgumentError(
            f"{file} is not a complete package of swarmd: give the .deb of `make package`"
        )
    return Package(fields["Version"], fields["Architecture"], data)


def package_for(host: Facts, packages: Sequence[Package]) -> Package | None:
    """The package of the host's architecture, unless the host would have to build it and cannot."""
    usable = (package for package in packages if host.can_build_package or not package.is_source)
    return next((package for package in usable if package.architecture == host.architecture), None)
