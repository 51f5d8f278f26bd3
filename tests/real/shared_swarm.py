"""One swarm of three nodes, for many tests in a row.

A test gets it with the mark `shares_swarm`: two managers and a worker, unless the mark has another
number of `managers`.  The test's services, stacks, networks, secrets, configs and node labels are
removed afterwards.  If the swarm then differs from a new one, the next test gets a new one.  The
history, images, volumes and the hosts' own settings are not compared: a test that minds those, or
spoils them for others, does not share.
"""

import http.client
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from tests.real.swarm import DockerError, RealSwarm
from tools.lab.lab import LabError


class SharedSwarm:
    """Remembers what the swarm was like when it was new."""

    def __init__(self) -> None:
        self._new: object = None

    @contextmanager
    def on(self, hosts: RealSwarm, managers: int = 2) -> Iterator[RealSwarm]:
        """The hosts, as a swarm without anything in it."""
        if not (self._is_as_new(hosts) and _is_ready(hosts, managers)):
            hosts.reset()
            hosts.form(managers=managers)
            hosts.eventually("all nodes are ready", partial(_is_ready, hosts, managers))
            self._new = _state(hosts)
        yield hosts
        hosts.empty()
        for name in _networks(hosts):
            hosts.awaited(f"{name} is removed", partial(hosts.docker, 1, "network", "rm", name))
        for kind in ("secret", "config"):
            if ids := [str(payload["ID"]) for payload in hosts.get(1, f"/{kind}s")]:
                with suppress(DockerError):  # the swarm itself uses it, and will be replaced
                    hosts.docker(1, kind, "rm", *ids)
        for node in _nodes(hosts):
            if labels := [f"--label-rm={name}" for name in node["Spec"]["Labels"]]:
                hosts.docker(1, "node", "update", *labels, node["ID"])

    def _is_as_new(self, hosts: RealSwarm) -> bool:
        try:
            return self._new is not None and _state(hosts) == self._new
        except LabError, OSError, http.client.HTTPException:  # a daemon is away, or in no swarm
            return False


def _nodes(hosts: RealSwarm) -> list[Any]:
    return hosts.get(1, "/nodes")


def _networks(hosts: RealSwarm) -> list[str]:
    listed = hosts.get(1, "/networks")
    return [str(one["Name"]) for one in listed if one["Scope"] == "swarm" and not one["Ingress"]]


def _is_ready(hosts: RealSwarm, managers: int) -> bool:
    nodes = _nodes(hosts)
    voters = [node.get("ManagerStatus", {}).get("Reachability") for node in nodes]
    are_ready = all(node["Status"]["State"] == "ready" for node in nodes)
    return are_ready and voters.count("reachable") == managers


def _state(hosts: RealSwarm) -> object:
    cluster: Any = hosts.daemons[1].get("/swarm")
    return (
        [cluster[part] for part in ("ID", "Spec", "TLSInfo")],
        {
            node["ID"]: (node["Spec"], node["Status"]["State"], node.get("ManagerStatus"))
            for node in _nodes(hosts)
        },
        _networks(hosts),
        [hosts.get(1, f"/{kind}") for kind in ("services", "secrets", "configs")],
        [_standalone_containers(hosts, number) for number in hosts.numbers],
    )


def _standalone_containers(hosts: RealSwarm, number: int) -> list[str]:
    listed: list[Any] = hosts.get(number, "/containers/json?all=1")
    own = {
        "com.docker.swarm.task.id",
        "swarmd.keeps",
        "swarmd.keeps-image",
    }  # holders outlast their services
    return [one["Id"] for one in listed if own.isdisjoint(one["Labels"])]
