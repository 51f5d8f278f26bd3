"""Where swarmd touches the world: this list is the index of its I/O.

A module that imports one of `WORLD` is here; all others are models, passes and cores, which compute.
A new line here is a decision: first ask whether a port or an existing loop can do it.
"""

import functools
import importlib
import re

from tests.house.tree import files, imports, name_of

#: Modules of the standard library through which effects come.
WORLD = {
    "asyncio",
    "os",
    "pathlib",
    "random",
    "secrets",
    "signal",
    "socket",
    "ssl",
    "subprocess",
    "threading",
    "time",
    "uuid",
}

#: Package → its modules that import one of them.
IO = {
    "agent": "_renewals executor homes logs loop node_local observe prober pulls remote_volumes session waiting writes",
    "agent.folders": "downloads local",
    "api": "audit connections leader listen remote server socket_activation",
    "api.access": "discovery gate pacing task_socket",
    "api.docker": "acme_dns log_relay swarm",
    "api.extensions": (
        "_one_write _protection history images leadership logins node_logs operations plan rebalance "
        "receivers volumes stacks whatif"
    ),
    "api.proxy": "events forward hijack remote_containers upstream",
    "artifacts": "backups",
    "autoscale": "loop",
    "cli": "board main registry",
    "apps": "catalogue export install",
    "cli.bundle": "archive gist",
    "cli.commands": (
        "_renamed background backup completion console_run docker_cli doctor front importing package pipe project rebuild "
        "status token up_git user user_context app app_catalogue"
    ),
    "cli.commands.daily": "attach config execute forward overrides run target terminal",
    "cli.commands.hosts": "facts packages remote rolling tunnels",
    "cli.commands.service": "create flags",
    "cli.commands.stack": "deploy files from_git",
    "cli.commands.swarm": "flags",
    "cli.commands.swarm_mode": "_addressing _engines _site hand_back take_over",
    "cli.commands.swarms": "remote",
    "cli.commands.volume": "_backup_keys copy pool protect remove",
    "cli.plan": "backup_client run",
    "client": "background duplex files http https managers named_swarms operations planned polling progress remembered ssh",
    "console": "access apps assets client feed main planner projects server stacks terminal volumes",
    "daemon": "daemon deferred follower footprint import_guard main metrics_server node_runner preflight systemd task_api",
    "daemon.lifecycle": (
        "_living_managers _tunnel_trial init join leave recover restore transfer_leadership vacate"
    ),
    "dataplane": "_resets loop nameservers open_requests standalone stream withdrawal_delivery withdrawals",
    "dataplane.dns": "forward probe saved_names server sockets standby",
    "dataplane.overlay": "loop pair_switch prober routing tunnel",
    "deploy": "checkout _volumes folder_scans followed_commit follower git tar_streams volume_targets files inputs project revision stored",
    "deploy.planner": "data folders take_over",
    "deploy.ship": "_streaming known_layers archives copies docker push receiver steps tags",
    "dispatcher": "down_checks host_watch logs server wakeups",
    "dispatcher.control": "loop",
    "dispatcher.feed": "digest_loop",
    "engine": "_hosts_files _incomplete_images _layers _removal _volume_holder calls client content log_settings registries tags",
    "entrance": "_reach draining floating",
    "gossip": "loop",
    "health": "survey",
    "health.doctor": "checks collect echo limits log_files",
    "health.notify": "loop sender sending",
    "images": "_compression built copies fetch holding keeping pre_pull prune renewal room sources survey",
    "ingress": "_pauses loop",
    "ingress.ipv6_relay": "_sockets connections main on_demand",
    "ingress.virtual_ips": "loop stale_flows",
    "keepalived": "check config connections process",
    "kept_logs": "gather keeper lines search",
    "lib": "bell caches large_files tasks timeouts trust turns",
    "linux": (
        "background ca_roots clock confinement core_dumps disk exec_guard log_files "
        "memory_files meters mounts patching peer_socket programs sandbox task_probes thread"
    ),
    "linux.firewall": ("nft_batch nft_sockets nftables"),
    "linux.networking": (
        "_resets arp conntrack kernel listings netlink overlay_sockets port_users rtnetlink "
        "socket_tables"
    ),
    "linux.storage": (
        "_scrub_speed exchange file_systems free_space host_folders pool pool_setup staging tar trees"
    ),
    "packager": "build deb downloads layout runtime sources",
    "manager": (
        "announce_leader atomic_deployments autolock ca_server canary_verdicts gossip_keys "
        "branch_following leader_loops manager raft_membership role_watcher secret_keys "
        "stack_cleanup stack_expiry timekeeper _handovers _quorum_watch _unapplied witness"
    ),
    "manager.following": "loop pulls",
    "net": "caller contexts datagrams https serve streams tls",
    "node": (
        "address_watch advertised_port certificate_renewal container_inventory faults gossip_verdicts identity_writer liveness_probe "
        "manager_addresses node"
    ),
    "peers": "api_tunnel dispatcher_client fan_out listener manager_picker pool versions",
    "ports": "bundle",
    "raft": "links member pinned snapshotter waiting",
    "routes": "feed loop meter monitor ordering shared_reading acme acme_calls dns_provider dns_zones",
    "routes.haproxy": "watchdog process _generation rates",
    "sim": "faults host loop many run world",
    "sim.fakes": "chance disk dns_zones engine engine_state kernel memory_files net notifier probes proxy signers pool task_probes volumes vrrp",
    "sim.managers": "council members sitting writers",
    "sim.workloads": "application bad_releases client data fleet followers jobs operators outages payloads previews releases repository rivals tenant visitors workload",
    "store": "store",
    "usage": "collector",
    "volumes": "archives catalog host_folders hosts images local loop report repository_watch runner steps transfer restic volume_files",
    "volumes.mirrors": "_pool_growth _pool_health keeper pool saves streams",
    "volumes.stamps": "keeper",
    "volumes.take_over": "_hand_back _site installation runner",
}


def test_the_index_of_io_is_complete_and_has_no_line_too_many() -> None:
    found = {
        name_of(file) for file in files() if {name.split(".")[0] for name in imports(file)} & WORLD
    }
    listed = {f"swarmd.{package}.{name}" for package in IO for name in IO[package].split()}
    assert sorted(found ^ listed) == []


#: Sets that the simulator never iterates.  Its own tasks hash alike in every run.
BY_ADDRESS = {
    ("swarmd.console.feed", "Bell"),
    ("swarmd.dataplane.dns.sockets", "_Stream"),
    ("swarmd.ingress.ipv6_relay.connections", "_Side"),
}


def test_no_set_is_ordered_by_memory_addresses() -> None:
    """A seed would then have several runs.  Use a dict without values, which keeps its order."""
    found = set()
    for file in files():
        for name in set(re.findall(r"\bset\[([\w.]+)\]", file.read_text())):
            kind = vars(importlib.import_module(name_of(file))).get(name.split(".")[0])
            kind = functools.reduce(getattr, name.split(".")[1:], kind)
            if isinstance(kind, type) and kind.__hash__ is object.__hash__:
                found.add((name_of(file), name))
    assert sorted(found ^ BY_ADDRESS) == []
