"""The services and networks of a version's first recording: something of every kind."""

import subprocess
import sys

from tests.real.swarm import COMMAND_S, SLEEP, RealSwarm

_CREATE = ("service", "create", "--detach", "--name")
_UPDATE = ("service", "update", "--detach")
_JOB = ("--mode", "replicated-job")


def use_services(swarm: RealSwarm) -> None:
    """Create services and networks of every kind."""
    docker = swarm.docker
    swarm.eventually("two vote", lambda: "Reachable" in docker(1, "node", "ls"))
    docker(1, "node", "update", "--label-add", "disk=ssd", swarm.host(3))
    docker(1, "network", "create", "--driver", "overlay", "--label", "a=b", "back")
    here = ("--constraint", "node.labels.disk==ssd", "--env", "A=1", "--label", "team=blue")
    web = (*here, "--network", "back", "--publish", "8080:80", "--replicas", "2")
    docker(1, *_CREATE, "web", *web, *SLEEP)
    swarm.settled("web", 2)
    _update(swarm, "web", "completed", "--env-add", "A=2")
    swarm.settled("web", 2)
    limits = ("--limit-memory", "64M", "--reserve-cpu", "0.1", "--stop-grace-period", "3s")
    docker(1, *_CREATE, "each", "--mode", "global", *limits, *SLEEP)
    docker(1, *_CREATE, "once", "--restart-condition", "none", "busybox", "false")
    _complete(swarm, "done")
    _use_segments_and_schedules(swarm)
    _change_leaders(swarm)
    _take_snapshot(swarm)
    docker(1, *_CREATE, "back", "--network", "back", *SLEEP)
    swarm.settled("back", 1)
    _update(swarm, "back", "completed", "--env-add", "B=1")
    _pause(swarm)
    for name, count in (("web", 2), ("each", 3), ("back", 1), ("once", 0), ("paused", 1)):
        swarm.settled(name, count)


def _change_leaders(swarm: RealSwarm) -> None:
    """For the messages of an election, and of nodes that resume their sessions."""
    for number in (2, 1):
        argv = ("-H", swarm.daemons[1].url, "swarm", "transfer-leadership", swarm.host(number))
        subprocess.run([sys.executable, "-m", "swarmd", *argv], timeout=COMMAND_S, check=True)
        swarm.eventually("all are ready", lambda: set(swarm.node_states(1).values()) == {"Ready"})


def _take_snapshot(swarm: RealSwarm) -> None:
    """What follows is in the journal behind it."""
    swarm.docker(1, "swarm", "update", "--snapshot-interval", "10")
    for number in range(12):
        swarm.docker(1, *_CREATE, f"idle{number}", "--replicas", "0", "busybox")
    state = swarm.lab.host_folder(swarm.host(1)) / "swarmd" / "raft"
    swarm.eventually("a snapshot is taken", (state / "snapshot").exists)
    swarm.docker(1, "swarm", "update", "--snapshot-interval", "10000")
    swarm.docker(1, "service", "rm", *(f"idle{number}" for number in range(1, 12)))


def _pause(swarm: RealSwarm) -> None:
    """One slot has the version that works, the other one that fails; its restart is far away."""
    swarm.docker(1, *_CREATE, "paused", "--replicas", "2", "--restart-delay", "1h", *SLEEP)
    swarm.settled("paused", 2)
    _update(swarm, "paused", "paused", "--args", "false")
    swarm.eventually("it is ready", lambda: "Ready" in _states(swarm, "paused"))


def _use_segments_and_schedules(swarm: RealSwarm) -> None:
    """Segments, a virtual IPv6 address, a port map, counted connections, changed schedules."""
    subnets = ("--subnet=10.1.81.0/28", "--subnet=172.30.81.0/28", "--ipv6")
    swarm.docker(1, "network", "create", "--driver", "overlay", *subnets, "wide")
    labels = ("ipv6=yes", "port-map=80:8080", "autoscale=connections=50", "min=2", "max=3")
    flags = ("--network=wide", "--replicas=2", *(f"--label=swarmd.{one}" for one in labels))
    swarm.docker(1, *_CREATE, "mapped", *flags, "--constraint=node.role==worker", *SLEEP)
    swarm.settled("mapped", 2)
    _complete(swarm, "rescheduled")
    swarm.docker(1, *_UPDATE, "--label-add=swarmd.schedule=@yearly", "rescheduled")
    yearly = "--label=swarmd.schedule=@yearly"
    swarm.docker(1, *_CREATE, "unscheduled", *_JOB, yearly, "busybox", "true")
    swarm.docker(1, *_UPDATE, "--label-rm=swarmd.schedule", "unscheduled")


def _complete(swarm: RealSwarm, name: str) -> None:
    swarm.docker(1, *_CREATE, name, *_JOB, "busybox", "sleep", "1")
    swarm.eventually("the job completes", lambda: "Complete" in _states(swarm, name))


def _states(swarm: RealSwarm, name: str) -> str:
    return swarm.docker(1, "service", "ps", "--format", "{{.CurrentState}}", name)


def _update(swarm: RealSwarm, name: str, state: str, *flags: str) -> None:
    """Returns when the update is in that state."""
    swarm.docker(1, *_UPDATE, *flags, name)
    inspect = ("service", "inspect", "-f", "{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}")
    swarm.eventually(f"it is {state}", lambda: swarm.docker(1, *inspect, name).strip() == state)
