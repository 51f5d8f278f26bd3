"""Builds the shell scripts that move a host from Docker's swarm to swarmd, and back.

Each function returns a script, and its docstring says what that script does.  The scripts run as
root, and can be repeated.  Docker's swarm is "set aside" by renaming its state folder to
`swarm.set-aside`.  A standalone container is one that is not a task of the swarm.
"""

import shlex
from collections.abc import Mapping, Sequence

from swarmd.cli.commands.swarm_mode._record import (
    FILE,
    FOLDER,
    KEEPERS_FILE,
    FormerNode,
    Record,
    Shutdown,
)
from swarmd.defaults import API_HOST, ENGINE_HOST
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL

#: Printed before the name of a container or a unit that did not start again.
NOT_STARTED = "swarmd-not-started="

#: The start of a script.  The lock makes the script wait for an earlier script that an interrupted
#: command has left running.
_HEAD = f"""set -e
umask 077; exec 9>/run/swarmd-take-over.lock; flock 9; umask 022
docker() {{ command docker -H {ENGINE_HOST} "$@"; }}
"""
_UNITS = "swarmd.socket swarmd.service"
#: Stops and disables swarmd, whose unit would start a stopped engine again.
DISABLE_SWARMD = f"""systemctl --quiet disable --now {_UNITS}
systemctl reset-failed {_UNITS} 2>/dev/null || true
"""
START_SWARMD = f"{_HEAD}systemctl --quiet enable {_UNITS}; swarmd front on >/dev/null"
#: Starts the engine.  `reset-failed` is needed, as systemd refuses a fourth start within a minute.
_START_ENGINE = """systemctl is-active --quiet docker.service || {
  systemctl reset-failed docker.service docker.socket 2>/dev/null || true
  systemctl start docker.service
}
"""
STOP_ENGINE = "systemctl stop docker.service $(systemctl list-unit-files --no-legend docker.socket | cut -d' ' -f1)\n"

READ_RECORD = f"""[ ! -e {FILE} ] || printf 'swarmd.record=%s\\n' "$(cat {FILE})"
[ ! -e {KEEPERS_FILE} ] || printf 'swarmd.keepers=%s\\n' "$(cat {KEEPERS_FILE})"
"""
WRITE_RECORD = f"""set -e; umask 077; mkdir -p {FOLDER}; new=$(mktemp --tmpdir={FOLDER})
cat >"$new"; [ "$(tail -c1 "$new")" = "" ]; [ -s "$new" ]
sync "$new"; mv "$new" {FILE}; sync {FOLDER} {FOLDER}/.."""
DELETE_RECORD = f"rm -f {FILE}"
DELETE_FOLDER = f"rm -rf {FOLDER}"

_SURVEY = r"""
say() { key=$1; shift; echo "swarmd.$key=$*"; }
say state $(base64 -w0 "$root/swarm/docker-state.json" 2>/dev/null)
say certificate $(base64 -w0 "$root/swarm/certificates/swarm-node.crt" 2>/dev/null)
say subnets $(ip -o addr show scope global | awk '{print $4}') $(ip -4 route show | awk '$1 ~ /^[0-9]/ {print $1}') \
  $(awk '$1 == "nameserver" && $2 !~ /^127|:/ {print $2}' /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null)
say shared $(awk '$3 ~ /^(nfs4?|cifs|smb3|ceph|fuse\..*|gfs2|ocfs2|lustre|beegfs|9p|virtiofs|autofs)$/ {print $2}' /proc/mounts | base64 -w0)
[ ! -e "$root/swarm.set-aside" ] || say aside yes
[ -L "$root/swarm" ] || ! mountpoint -q "$root/swarm" || say mounted yes
units="docker.service docker.socket"
for depth in 1 2 3; do units="$units $(systemctl show --value --property=RequiredBy,BoundBy,ConsistsOf -- $units)"; done
printf 'swarmd.units=%s\n' "$(for unit in $(printf '%s\n' $units | sort -u | grep -Ev '^(docker\.|swarmd)|\.target$'); do
  ! systemctl is-active --quiet -- "$unit" || printf '%s ' "$unit"; done)"
"""

#: Moves an anonymous volume's files into a named one.  A running container keeps writing to them,
#: and removing that container no longer deletes them.
_NAME_VOLUME = """name_volume() {
  old=$root/volumes/$1/_data new=$root/volumes/$2/_data; shift
  [ -d "$old" ] || return 0
  docker volume create "$@" >/dev/null
  mv -T "$old" "$new"
}
"""
#: Removes what a stopped engine leaves in the kernel: its overlays, whose VXLAN ids the new swarm
#: needs, and its rules for published ports and IPsec, which would take or drop swarmd's packets.
#: The overlays are in a folder of their own from Engine 29.10 on.  13681891 is Docker's IPsec reqid.
_CLEAR_KERNEL = r"""
netns=/var/run/docker/netns
for namespace in $netns/overlay/* $netns/[0-9]*-* $netns/lb_* $netns/ingress_sbox; do
  [ -e "$namespace" ] || continue
  for link in $(nsenter --net="$namespace" ip -o link show type vxlan 2>/dev/null | awk -F'[:@ ]+' '{print $2}'); do
    nsenter --net="$namespace" ip link del "$link"
  done
  umount "$namespace" 2>/dev/null || true
  rm -f "$namespace"
done
for link in $(ip -o link show type vxlan | awk -F'[:@ ]+' '$2 ~ /^vx-[0-9a-f]+-[0-9a-z]+$/ {print $2}'); do
  ip link del "$link"
done
for program in iptables ip6tables; do
  for table in filter nat mangle; do
    $program -w -t $table -S 2>/dev/null |
      grep -E -- "-j DOCKER-INGRESS|^-A (INPUT|OUTPUT) .*--dport $port .*-m (u32|bpf) " |
      sed 's/^-A/-D/' | xargs -r -L1 $program -w -t $table
    ! $program -w -t $table -F DOCKER-INGRESS 2>/dev/null || $program -w -t $table -X DOCKER-INGRESS
  done
done
for family in ip ip6 inet; do nft delete table $family docker-overlay 2>/dev/null || true; done
ip xfrm state deleteall reqid 13681891 2>/dev/null || true
ip -o xfrm policy list 2>/dev/null | grep 'reqid 13681891 ' |
  sed -E 's/^(src [^ ]+ dst [^ ]+ proto udp dport [0-9]+).*(dir [a-z]+).*mark ([^/ ]+)\/([^ \\]+).*/\1 \2 mark \3 mask \4/' |
  xargs -r -L1 ip xfrm policy delete || true
"""
#: Removes the tasks' containers.  The name is checked too, because a container whose image was
#: committed from a task also has the label.  Failures are ignored: a dead container that the engine
#: cannot remove does no harm.
_REMOVE_TASKS = f"""docker ps --all --filter label={TASK_ID_LABEL} --format '{{{{.Names}}}} {{{{.Label "{TASK_ID_LABEL}"}}}}' |
  while read -r name id; do case $name in *."$id") echo "$name" ;; esac; done |
  xargs -r docker -H {ENGINE_HOST} rm --force >/dev/null || true
"""
#: Deletes swarmd's marker file in each volume, and its file of the slots whose data is on this
#: host. Both say which copy of the data was current in a swarm that is gone.  The next swarm has
#: the same id, and would trust these outdated files.
_FORGET_HOMES = """find "$root/volumes" -mindepth 2 -maxdepth 2 -name swarmd-stamp -delete
rm -f "/var/lib/swarmd/homes/$swarm_id"
"""


def _begin(engine_root: str) -> str:
    return f"{_HEAD}root={shlex.quote(engine_root)}\n"


def name_keepers(record: Record) -> str:
    """Store on a host the logins of the managers, which keep the record of the take-over."""
    logins = shlex.quote(" ".join(node.login for node in record.managers))
    return f"""set -e; umask 077; mkdir -p {FOLDER}
printf '%s\\n' {logins} >{KEEPERS_FILE}; sync {KEEPERS_FILE} {FOLDER} {FOLDER}/.."""


def survey(engine_root: str) -> str:
    """Print the facts about a host that Docker's API does not report, and change nothing."""
    return f"root={shlex.quote(engine_root)}{_SURVEY}"


def read_secrets(engine_root: str, container_id: str, secret_ids: Sequence[str]) -> str:
    """Print each secret that the engine has mounted into a container, after its id."""
    folder = shlex.quote(f"{engine_root}/containers/{container_id}/mounts/secrets")
    return f"""set -e; cd {folder}
for id in {shlex.join(secret_ids)}; do printf 'swarmd.%s=' "$id"; base64 -w0 "$id"; echo; done"""


def _name_volumes(shutdown: Shutdown) -> str:
    lines = [_NAME_VOLUME]
    for volume in shutdown.named_volumes:
        label = (f"--label={NAMESPACE_LABEL}={volume.stack}",) if volume.stack else ()
        lines.append(shlex.join(("name_volume", volume.anonymous_name, volume.name, *label)) + "\n")
    return "".join(lines)


def name_volumes(node: FormerNode, shutdown: Shutdown) -> str:
    """Give the anonymous volumes their names, before anything can remove their containers."""
    return f"{_begin(node.engine_root)}{_START_ENGINE}{_name_volumes(shutdown)}"


def stop_tasks(node: FormerNode, shutdown: Shutdown) -> str:
    """Name the anonymous volumes, and stop each task within its own grace period.

    Stopping the engine would ignore those periods.
    """
    ids_by_grace_period: dict[int, list[str]] = {}
    for container_id, seconds in shutdown.grace_periods.items():
        ids_by_grace_period.setdefault(seconds, []).append(container_id)
    stops = "".join(
        f"docker stop -t {seconds} {shlex.join(ids)} >/dev/null 2>&1 &\n"
        for seconds, ids in ids_by_grace_period.items()
    )
    return f"{name_volumes(node, shutdown)}{stops}wait"


def _start_standalone(shutdown: Shutdown) -> str:
    return f"""for name in {shlex.join(shutdown.standalone)}; do
  docker start "$name" >/dev/null 2>&1 || echo "{NOT_STARTED}$name" &
done; wait
"""


def _delete_emptied_volumes(shutdown: Shutdown) -> str:
    names = shlex.join(volume.anonymous_name for volume in shutdown.named_volumes)
    return f"""for name in {names}; do
  [ -e "$root/volumes/$name/_data" ] || docker volume rm "$name" >/dev/null 2>&1 || true
done
"""


def _start_units(shutdown: Shutdown) -> str:
    return f"""for name in {shlex.join(shutdown.dependent_units)}; do
  systemctl start --no-block -- "$name" || echo "{NOT_STARTED}$name"
done
"""


def set_aside(record: Record, node: FormerNode, shutdown: Shutdown) -> str:
    """Start the stopped engine without its swarm, and remove the tasks' containers without their volumes."""
    return _begin(node.engine_root) + _set_aside(record, shutdown)


def try_to_set_aside(record: Record, node: FormerNode, shutdown: Shutdown) -> str:
    """Like `set_aside`, but go on after errors: Docker's swarm can return without any one step."""
    return f"{_begin(node.engine_root)}set +e\n{_set_aside(record, shutdown)}true"


def _set_aside(record: Record, shutdown: Shutdown) -> str:
    return f"""port={record.data_path_port:d}
swarm_id={shlex.quote(record.swarm_id)}
{STOP_ENGINE}
[ -e "$root/swarm.set-aside" ] || {{ mv -T "$root/swarm" "$root/swarm.set-aside"; sync "$root"; }}
{_CLEAR_KERNEL}{_FORGET_HOMES}{_START_ENGINE}{_REMOVE_TASKS}
{_delete_emptied_volumes(shutdown)}{_start_standalone(shutdown)}"""


def try_overlays(record: Record, node: FormerNode, names_by_vni: Mapping[int, str]) -> str:
    """Create and delete an interface with the VXLAN id of each network.  Fail if that is refused.

    The kernel also counts the ids in other namespaces, which no listing shows.
    """
    local = f" local {shlex.quote(node.data_path)}" if node.data_path else ""
    trials = (shlex.join(("try_overlay", str(vni), name)) for vni, name in names_by_vni.items())
    return f"""{_HEAD}try_overlay() {{
  ip link add swarmd-trial type vxlan id "$1" dstport {record.data_path_port:d}{local} || {{
    echo "Network $2 cannot get its VXLAN id $1 here. A reboot frees the ids that an engine has left behind." >&2
    exit 1
  }}
  ip link del swarmd-trial
}}
ip link del swarmd-trial 2>/dev/null || true
""" + "\n".join(trials)


def show_swarm_to_others(shutdown: Shutdown) -> str:
    """Start the engine's dependent units, and restart the containers that still have its former socket."""
    return f"""{_HEAD}{_start_units(shutdown)}for name in {shlex.join(shutdown.socket_holders)}; do
  docker restart "$name" >/dev/null 2>&1 || echo "{NOT_STARTED}$name" &
done; wait"""


def leave_swarmd(node: FormerNode, shutdown: Shutdown) -> str:
    """Make this host leave swarmd's swarm, and stop the engine.

    The script does nothing if Docker's swarm is already back on the host.
    """
    return f"""{_begin(node.engine_root)}[ -e "$root/swarm.set-aside" ] || exit 0
is_node() {{ grep -qs {shlex.quote(f'"node_id": "{node.id}"')} /var/lib/swarmd/node.json; }}
if is_node; then
  {_START_ENGINE}
  {_name_volumes(shutdown)}
  systemctl start swarmd.service
  swarmd -H {API_HOST} swarm leave --force >/dev/null || ! is_node
  {_delete_emptied_volumes(shutdown)}
fi
[ ! -e /var/lib/swarmd/node.json ] || {{ echo "swarmd is in a swarm here: run this again" >&2; exit 1; }}
{DISABLE_SWARMD}swarmd front off >/dev/null
{DISABLE_SWARMD}{STOP_ENGINE}"""


def bring_back(record: Record, node: FormerNode) -> str:
    """Start the engine with its swarm again.  Its current swarm folder is empty, and is replaced."""
    return f"""{_begin(node.engine_root)}swarm_id={shlex.quote(record.swarm_id)}
if [ -e "$root/swarm.set-aside" ]; then
  {STOP_ENGINE}{_FORGET_HOMES}
  [ ! -e "$root/swarm/docker-state.json" ] || {{ echo "the engine has joined another swarm" >&2; exit 1; }}
  rm -rf "$root/swarm"; mv "$root/swarm.set-aside" "$root/swarm"; sync "$root"
fi
{_START_ENGINE}"""


def start_standalone(shutdown: Shutdown) -> str:
    """Start the containers and units outside the swarm that the engine's restart has stopped."""
    return _HEAD + _start_standalone(shutdown) + _start_units(shutdown)


def forget_udp_flows(record: Record) -> str:
    """Delete the conntrack entries of published UDP ports.

    A flow that began during the outage would never reach a task while its sender keeps sending.
    Errors are ignored, because conntrack fails if there is no flow.
    """
    return f"""for port in {" ".join(map(str, record.udp_ports))}; do
  for family in ipv4 ipv6; do conntrack -D -f $family -p udp --dport $port >/dev/null 2>&1 || true; done
done"""
