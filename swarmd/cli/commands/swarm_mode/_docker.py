"""Sets Docker's swarm aside for a take-over by swarmd, and brings it back for a hand-back.

To set the swarm aside is to rename its state folder on each host while the engine is stopped.  The
engine then starts as if it were in no swarm.  A `Site` is the set of hosts, with the stored record
of the stage that the move has reached.
"""

from swarmd.cli.command import SeveralError
from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.remote import run_on_each
from swarmd.cli.commands.hosts.turns import name_of
from swarmd.cli.commands.swarm_mode import _scripts, _secrets
from swarmd.cli.commands.swarm_mode._engines import connect_engine
from swarmd.cli.commands.swarm_mode._placing import Placer
from swarmd.cli.commands.swarm_mode._record import FormerNode, Stage
from swarmd.cli.commands.swarm_mode._site import (
    TASKS_TIMEOUT_S,
    Site,
    set_availability,
    wait,
)
from swarmd.client.http import filters
from swarmd.client.polling import retry


def pause(site: Site) -> None:
    """Pause the nodes, so that Docker starts no task.  Running tasks go on."""
    Placer(site).activate(())


def set_aside(site: Site) -> None:
    """Stop the tasks, then all engines together, and start the engines without their swarm."""
    remote.say("Stopping Docker's tasks.")
    _release_local_networks(site)
    _stop(site)
    site.run(lambda node, shutdown: _scripts.set_aside(site.record, node, shutdown))


def _release_local_networks(site: Site) -> None:
    """Drain the nodes that use a macvlan or similar network, and stop the others' tasks meanwhile.

    An engine removes such a network only when Docker's swarm itself stops the tasks.  Otherwise the
    network's driver keeps the parent interface reserved, and no command can free the interface.
    """
    shutdowns = site.record.shutdowns
    nodes_to_drain = [node for node in site.record.nodes if shutdowns[node.id].has_local_networks]
    if not nodes_to_drain:
        return
    manager = connect_engine(site.record.managers[0].login)
    site.run(_scripts.name_volumes, nodes_to_drain)
    run_on_each(lambda node: set_availability(manager, node.id, "drain"), nodes_to_drain)
    site.run(
        _scripts.stop_tasks, [node for node in site.record.nodes if node not in nodes_to_drain]
    )

    def describe_trouble() -> str:
        tasks = manager.list("/tasks", filters({"node": [node.id for node in nodes_to_drain]}))
        running = [
            task for task in tasks if task["Status"]["State"] == "running" and task.get("ServiceID")
        ]
        return f"task {running[0]['ID']} has not stopped" if running else ""

    wait(describe_trouble, TASKS_TIMEOUT_S)


def _stop(site: Site) -> None:
    site.run(_scripts.stop_tasks)
    remote.say("Setting Docker's swarm aside.")
    site.run(lambda _node, _shutdown: _scripts.STOP_ENGINE)


def bring_back(site: Site) -> None:
    """Return to Docker's swarm from any stage in which swarmd runs no task.  Raises SwarmError."""
    placer = Placer(site)
    if site.record.stage is Stage.PAUSING:
        _start_engines(site)
        _secrets.remove_reader(site.record)
        placer.activate()
        site.advance(Stage.RETURNED)
    if site.record.stage is Stage.STOPPING:
        # The simplest way out of this stage is to finish it.  A step that has failed before may
        # fail again, so errors are ignored.
        _stop(site)
        site.run(lambda node, shutdown: _scripts.try_to_set_aside(site.record, node, shutdown))
    if site.record.stage not in (Stage.PLACING, Stage.RETURNED):
        site.advance(Stage.LEAVING)
        remote.say("Taking swarmd off the hosts.")
        site.run(_scripts.leave_swarmd)
        remote.say("Starting Docker's swarm.")
        _start_engines(site)
        placer.hold()
        site.advance(Stage.PLACING)
    elif site.record.stage is Stage.PLACING:
        _start_engines(site)
    if site.record.stage is Stage.PLACING:
        remote.say("Starting each task on the host with its data.")
        placer.start()
        site.run(lambda _node, shutdown: _scripts.start_standalone(shutdown))
        problems = placer.finish()
        site.run(lambda _node, _shutdown: _scripts.forget_udp_flows(site.record))
        if problems:
            raise SeveralError(problems)
        site.advance(Stage.RETURNED)
    site.delete_record()


def _start_engines(site: Site) -> None:
    """Start the engines with their swarm, and wait until all nodes are ready.

    The workers come last, because a worker that finds no manager at its start misses Docker's
    gossip for a minute or more.
    """
    managers = site.record.managers
    workers = [node for node in site.record.nodes if not node.is_manager]
    site.run(lambda node, _shutdown: _scripts.bring_back(site.record, node), managers)
    run_on_each(lambda node: _unlock(node, site.unlock_key), managers)
    manager = connect_engine(managers[0].login)
    retry(lambda: manager.list("/nodes"), advice="See `journalctl -u docker` on the managers.")
    site.run(lambda node, _shutdown: _scripts.bring_back(site.record, node), workers)
    node_ids = {node.id for node in site.record.nodes}

    def describe_trouble() -> str:
        nodes = (node for node in manager.list("/nodes") if node["ID"] in node_ids)
        unready_names = [name_of(node) for node in nodes if node["Status"]["State"] != "ready"]
        return f"Docker's node {unready_names[0]} is not ready" if unready_names else ""

    wait(describe_trouble)


def _unlock(node: FormerNode, unlock_key: str) -> None:
    engine = connect_engine(node.login)
    if unlock_key and engine.get("/info")["Swarm"]["LocalNodeState"] == "locked":
        engine.post("/swarm/unlock", {"UnlockKey": unlock_key})
