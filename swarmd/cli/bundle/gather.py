"""Asks the daemon for each part of a bug report.  A part that it lacks is named, and the rest goes on."""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import swarmd
from swarmd.cli.bundle import allowed
from swarmd.cli.bundle.archive import writing
from swarmd.cli.bundle.gist import Gist
from swarmd.cli.commands import node_logs
from swarmd.cli.format.tables import json_text
from swarmd.client.http import ApiError, Client, Json
from swarmd.errors import SwarmError, UnavailableError
from swarmd.lib.printable import one_line

_EVENTS = 1000
_LOG_ENTRIES = 5000
#: So many nodes are asked at a time, and their logs are in memory.
_AT_ONCE = 8
_LEFT_OUT = """\
Left out, on purpose:
- the data of secrets and configs; join tokens, the unlock key, API tokens, logins, certificates
- variables, commands, health checks' commands, and the sources of mounts
- labels, but for the stack's name and the names of swarmd's settings with plain values
- options of log, volume and network drivers; URLs; the values in constraints
- the names and addresses of receivers of notifications
- users' names, and the values that an event of the history changed
- the output of containers
- free text, such as errors: only known phrases and names are kept, and "…" stands for the rest

It has the names of hosts, stacks, services, networks, secrets, configs and images, the paths of
mounts in containers, and IP addresses.
"""


class _Report:
    """The parts so far."""

    def __init__(self, client: Client, add: Callable[[str, str], None]) -> None:
        self._client = client
        self._add = add
        self._gist = Gist()
        self._files: list[str] = []
        #: what → the error, which may quote anything
        self.missing: dict[str, str] = {}

    def gather(self, examine: Callable[[], Json]) -> None:
        """The swarm's objects come first, because other texts keep their names."""
        gist = self._gist
        self._part(
            "version.json", "of swarmd and the engine", self._get("/version"), allowed.VERSION
        )
        about = "the node that was asked, and the swarm's settings"
        info = self._part("info.json", about, self._get("/info"), allowed.info(gist)) or {}
        about = "each node's version of swarmd"
        levels = self._part("levels.json", about, self._get("/swarmd/versions"), allowed.LEVELS)
        hostnames = self._objects() if levels else {}
        if not levels:
            self.missing["the swarm's objects and other nodes"] = self.missing.pop("levels.json")
        gist.learn([info.get("Name", "")])
        self._part("doctor.json", "the doctor's findings", examine, allowed.doctor(gist))
        ids = levels["Nodes"] if levels else [node_logs.SELF]
        self._logs({key: hostnames.get(key, "") for key in sorted({*ids, *hostnames})})
        if not self._files:
            raise UnavailableError(self.missing["version.json"])
        self._add("README.txt", self._contents())

    def _get(self, path: str, query: Mapping[str, str] | None = None) -> Callable[[], Any]:
        return lambda: self._client.get(path, query)

    def _objects(self) -> dict[str, str]:
        """Add what only the leader answers; the nodes' host names by id."""
        gist = self._gist
        nodes = self._part("nodes.json", "the nodes", self._get("/nodes"), allowed.node(gist))
        if nodes is None:  # each further question would wait for a leader as long
            self.missing["services, tasks, networks, problems and history"] = self.missing[
                "nodes.json"
            ]
            return {}
        hostnames = {node["ID"]: node.get("Description", {}).get("Hostname", "") for node in nodes}
        gist.learn([*hostnames, *hostnames.values()])
        asked = self._get("/services", {"status": "1"})
        services = self._part("services.json", "the services", asked, allowed.service(gist))
        gist.learn(service["Spec"]["Name"] for service in services or ())
        asked = self._get("/networks", {"filters": json.dumps({"scope": ["swarm"]})})
        networks = self._part("networks.json", "the swarm's networks", asked, allowed.NETWORK)
        gist.learn(network["Name"] for network in networks or ())
        self._part("tasks.json", "the tasks", self._get("/tasks"), allowed.task(gist))
        asked = self._get("/swarmd/volumes", {"sizes": "1"})
        self._part(
            "volumes.json",
            "the sizes of volumes, and the ages of old copies",
            asked,
            allowed.VOLUMES,
        )
        about = "what is wrong now; Follows is the Key of a problem's cause"
        self._part("problems.json", about, self._get("/swarmd/problems"), allowed.problem(gist))
        asked = self._get("/swarmd/history", {"limit": str(_EVENTS)})
        self._part("history.json", f"the last {_EVENTS} events", asked, allowed.history(gist))
        return hostnames

    def _part(self, name: str, about: str, ask: Callable[[], Any], shape: allowed.Shape) -> Any:
        """Add and return what is allowed of an answer; None if there is none."""
        try:
            found = allowed.kept(ask(), shape)
        except (SwarmError, OSError) as error:
            if isinstance(error, ApiError) and error.status in (401, 403):
                raise  # a report without the logs would look complete enough to be sent
            self.missing[name] = _said(error)
            return None
        self._write(name, about, json_text(found, indent=1) + "\n")
        return found

    def _write(self, name: str, about: str, text: str) -> None:
        self._add(name, text)
        self._files.append(f"{name}: {about}")

    def _logs(self, hostnames: Mapping[str, str]) -> None:
        ids = list(hostnames)
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            for start in range(0, len(ids), _AT_ONCE):
                some = ids[start : start + _AT_ONCE]
                for node_id, found in zip(some, pool.map(self._fetch, some), strict=True):
                    if isinstance(found, str):
                        self.missing[f"the log of {_folder(hostnames[node_id], node_id)}"] = found
                    else:
                        self._log(node_id, found)

    def _fetch(self, node_id: str) -> Json | str:
        try:
            return node_logs.fetch(self._client, node_id, {"tail": str(_LOG_ENTRIES)})
        except (SwarmError, OSError) as error:
            return _said(error)

    def _log(self, node_id: str, found: Json) -> None:
        folder = f"nodes/{_folder(found.get('Hostname', ''), node_id)}"
        if "Settings" in found:  # not if the log is from the files of a daemon that does not run
            about = "its versions and flags"
            self._part(f"{folder}/daemon.json", about, lambda: found, allowed.DAEMON)
        entries = (allowed.log_entry(entry, self._gist) for entry in found["Entries"])
        about = f"the last {len(found['Entries'])} entries of its log"
        self._write(f"{folder}/swarmd.log", about, "".join(node_logs.lines(entries)))

    def _contents(self) -> str:
        missing = [f"{what}: {self._gist(why)}" for what, why in self.missing.items()]
        return (
            f"A report for a bug, made by swarmd {swarmd.__version__}.\n\n"
            f"Files:\n{_listed(self._files)}\nMissing:\n{_listed(missing or ['nothing'])}\n{_LEFT_OUT}"
        )


def _said(error: Exception) -> str:
    return error.message if isinstance(error, ApiError) else str(error)


def _folder(hostname: str, node_id: str) -> str:
    """A node chooses its own name, which must not become a path."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", f"{hostname[:64]}-{node_id[:12]}".lstrip("-"))


def _listed(lines: Sequence[str]) -> str:
    return "".join(f"- {one_line(line)}\n" for line in lines)


def write_bundle(client: Client, name: str, examine: Callable[[], Json]) -> Mapping[str, str]:
    """Write the archive, and return why parts are missing.  `examine` gives the doctor's report."""
    with writing(name) as add:
        report = _Report(client, add)
        report.gather(examine)
    return report.missing
