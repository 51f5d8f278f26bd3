"""A swarm as Docker's API lists it, with the containers and volumes of its hosts."""

import copy
from datetime import UTC, datetime

import msgspec

from swarmd.cli.commands.swarm_mode._back_plan import plan_back, take_fingerprints
from swarmd.cli.commands.swarm_mode._move_plan import plan_move
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._slots import Inventory
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import STICKY, home_label
from swarmd.model.spec import SECOND
from tests.unit.daemon.helpers.arrival import SWARM_ID, make_id

NOW_S = int(datetime(2026, 3, 1, tzinfo=UTC).timestamp())
DAY_S = 86_400
GLOBAL = {"Global": {}}
JOB = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}}


def volume(source: str, target: str = "/data", **parts) -> dict:
    return {"Type": "volume", "Source": source, "Target": target, **parts}


def bind(source: str, **parts) -> dict:
    return {"Type": "bind", "Source": source, "Target": "/host", **parts}


class Listed:
    """It begins with the manager h1, the workers h2 and h3, and the ingress network."""

    def __init__(self) -> None:
        self.swarm = {"ID": SWARM_ID, "Spec": {"Name": "default", "Labels": {}}}
        kinds = ("nodes", "networks", "secrets", "configs", "services", "tasks")
        self.lists = {kind: [] for kind in kinds}
        #: by host name, the arguments of its `DockerHost`
        self.facts = {}
        self.add_node("h1", "manager")
        self.add_node("h2")
        self.add_node("h3")
        self.add_network("ingress", "10.0.0.0/24", Ingress=True)

    def add_node(self, name: str, role: str = "worker") -> None:
        address = f"192.0.2.{name[1:]}"
        node = {
            "ID": make_id(name),
            "Spec": {"Role": role, "Availability": "active", "Labels": {}},
            "Description": {
                "Hostname": name,
                "Platform": {"Architecture": "x86_64", "OS": "linux"},
                "Resources": {"NanoCPUs": 2 * 10**9, "MemoryBytes": 4 << 30},
                "Engine": {"EngineVersion": "28.5.1"},
            },
            "Status": {"State": "ready", "Addr": address},
        }
        if role == "manager":
            node["ManagerStatus"] = {"Reachability": "reachable"}
        self.lists["nodes"].append(node)
        swarm = {
            "LocalNodeState": "active",
            "NodeID": node["ID"],
            "NodeAddr": address,
            "ControlAvailable": role == "manager",
            "RemoteManagers": [{"NodeID": make_id("h1")}],
        }
        self.facts[name] = {
            "login": f"root@{name}",
            "info": {"DockerRootDir": "/var/lib/docker", "Swarm": swarm},
            "inventory": Inventory(containers=[], volumes={}, shared_folders=["/mnt/nfs"]),
            "expires_at": NOW_S + 90 * DAY_S,
        }

    def node(self, name: str) -> dict:
        return next(node for node in self.lists["nodes"] if node["ID"] == make_id(name))

    def remove_node(self, name: str) -> None:
        self.lists["nodes"].remove(self.node(name))
        del self.facts[name]

    def add_network(self, name: str, subnet: str, **parts) -> None:
        vni = str(4096 + len(self.lists["networks"]))
        options = {"com.docker.network.driver.overlay.vxlanid_list": vni}
        network = {
            "Name": name,
            "Id": make_id(name),
            "Scope": "swarm",
            "Driver": "overlay",
            "IPAM": {"Driver": "default", "Config": [{"Subnet": subnet}]},
            **parts,
            "Options": options | parts.get("Options", {}),
        }
        self.lists["networks"].append(network)

    def add_payload(self, kind: str, name: str, **parts) -> None:
        self.lists[kind].append({"ID": make_id(name), "Spec": {"Name": name, **parts}})

    def add_service(self, name: str, *mounts: dict, mode=1, image="app:1", **template) -> dict:
        """A name with an underscore is in a stack.  A number for `mode` counts the replicas."""
        stack = name.rpartition("_")[0]
        container = {"Image": image, "Mounts": list(mounts), **template.pop("ContainerSpec", {})}
        spec = {
            "Name": name,
            "Labels": {NAMESPACE_LABEL: stack} if stack else {},
            "Mode": {"Replicated": {"Replicas": mode}} if isinstance(mode, int) else mode,
            "TaskTemplate": {"ContainerSpec": container, **template},
        }
        service = {"ID": make_id(name), "Spec": spec}
        self.lists["services"].append(service)
        return service

    def service(self, name: str) -> dict:
        return next(one for one in self.lists["services"] if one["Spec"]["Name"] == name)

    def remove_service(self, name: str) -> None:
        """Its volumes stay."""
        self.lists["services"].remove(self.service(name))

    def add_task(self, slot: str, host: str, state="running", anonymous=(), **parts) -> dict:
        """`slot` is like `db.1`, or only the name of a global service.  Later tasks are newer.

        A task without a host has no container.  `anonymous` has the paths of such volumes.
        """
        name, _, number = slot.partition(".")
        template = copy.deepcopy(self.service(name)["Spec"]["TaskTemplate"])
        count = len(self.lists["tasks"])
        task = {
            "ID": make_id(f"task{count}x"),
            "CreatedAt": f"2026-01-01T00:00:{count:02}Z",
            "ServiceID": make_id(name),
            "Spec": template,
            "Status": {"State": state},
            "DesiredState": "running" if state in ("running", "pending") else "shutdown",
            **({"Slot": int(number)} if number else {}),
            **parts,
        }
        self.lists["tasks"].append(task)
        if host:
            task["NodeID"] = make_id(host)
            self._add_task_container(task, slot, host, anonymous)
        return task

    def _add_task_container(self, task: dict, slot: str, host: str, anonymous) -> None:
        spec = task["Spec"]["ContainerSpec"]
        named = [m for m in spec["Mounts"] if m["Type"] == "volume" and m.get("Source")]
        unnamed = [volume(f"anonymous-{slot}-{host}{path}", path) for path in anonymous]
        mounts = []
        for mount in (*named, *unnamed):
            name = mount["Source"].replace("{{.Task.Slot}}", str(task.get("Slot")))
            self.add_volume(host, name)
            is_written = not mount.get("ReadOnly")
            mounts.append(
                {"Type": "volume", "Name": name, "Destination": mount["Target"], "RW": is_written}
            )
        mounts += [
            {
                "Type": "bind",
                "Source": m["Source"],
                "Destination": m["Target"],
                "RW": not m.get("ReadOnly"),
            }
            for m in spec["Mounts"]
            if m["Type"] == "bind"
        ]
        task["Status"]["ContainerStatus"] = {"ContainerID": f"{slot}.{task['ID']}"}
        self.add_container(
            host,
            f"{slot}.{task['ID']}",
            State="running" if task["Status"]["State"] == "running" else "exited",
            Labels={TASK_ID_LABEL: task["ID"]},
            ImageID=f"sha256:{spec['Image']}",
            Mounts=mounts,
        )

    def stop_tasks(self) -> None:
        for task in self.lists["tasks"]:
            task["DesiredState"] = "shutdown"
            task["Status"]["State"] = "shutdown"
        for facts in self.facts.values():
            for container in facts["inventory"].containers:
                container["State"] = "exited"

    def add_volume(self, host: str, name: str, **parts) -> None:
        self.facts[host]["inventory"].volumes.setdefault(name, {"Driver": "local", **parts})

    def add_container(self, host: str, name: str, **parts) -> None:
        container = {"Id": name, "Names": [f"/{name}"], "State": "running", "Mounts": []}
        self.facts[host]["inventory"].containers.append({**container, "HostConfig": {}, **parts})

    def give_home(self, slot: str, host: str) -> None:
        name, _, number = slot.partition(".")
        self.service(name)["Spec"]["Labels"][STICKY] = "yes"
        self.node(host)["Spec"]["Labels"][home_label(name, int(number))] = "yes"

    def list_hosts(self) -> list[DockerHost]:
        return [DockerHost(**facts) for facts in self.facts.values()]

    def plan_move(self):
        return plan_move(self.swarm, self.lists, self.list_hosts(), NOW_S * SECOND)

    def move(self):
        """Return the record of a move.  From then on, these objects stand for swarmd's."""
        plan = self.plan_move()
        assert list(plan.refusals) == []
        fingerprints = take_fingerprints(self.swarm, self.lists)
        return copy.deepcopy(msgspec.structs.replace(plan.record, fingerprints=fingerprints))

    def plan_back(self, record, days_later: float = 1):
        inventories = {host.node_id: host.inventory for host in self.list_hosts()}
        now = int(NOW_S + days_later * DAY_S) * SECOND
        return plan_back(record, self.swarm, self.lists, inventories, now)


def list_places(record) -> dict[str, tuple[int | None, list[str]]]:
    """By service name, the replicas that Docker's swarm gets, and the hosts of the slots."""
    names = {service.id: service.name for service in record.services}
    return {
        names[one.service_id]: (one.replicas, [node_id[:2] for node_id in one.node_ids])
        for one in record.placements
    }
