"""Collects the parts of a bug report from the daemon.  A missing part is noted and skipped.

Each response is filtered by an allowlist of fields, its *shape* in `allowed`.  Free text goes
through `Gist`, which keeps only known phrases and names.
"""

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

_MAX_EVENTS = 1000
_MAX_LOG_ENTRIES = 5000
#: The number of nodes whose logs are fetched, and held in memory, at a time.
_MAX_PARALLEL_LOGS = 8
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
    """Adds the parts of a report to the archive, and records those that are missing."""

    def __init__(self, client: Client, add: Callable[[str, str], None]) -> None:
        self._client = client
        self._add = add
        self._gist = Gist()
        self._files: list[str] = []
        #: The error for each missing part.  It is not redacted, and may quote anything.
        self.missing: dict[str, str] = {}

    def gather(self, examine: Callable[[], Json]) -> None:
        """Add all parts.

        The swarm's objects come early, because `Gist` redacts every name that it has not learned yet.
        """
        gist = self._gist
        self._add_part(
            "version.json",
            "of swarmd and the engine",
            self._prepare_get("/version"),
            allowed.VERSION,
        )
        about = "the node that was asked, and the swarm's settings"
        info = (
            self._add_part("info.json", about, self._prepare_get("/info"), allowed.info(gist)) or {}
        )
        about = "each node's version of swarmd"
        levels = self._add_part(
            "levels.json", about, self._prepare_get("/swarmd/versions"), allowed.LEVELS
        )
        hostnames = self._add_objects() if levels else {}
        if not levels:
            self.missing["the swarm's objects and other nodes"] = self.missing.pop("levels.json")
        gist.learn([info.get("Name", "")])
        self._add_part("doctor.json", "the doctor's findings", examine, allowed.doctor(gist))
        node_ids = levels["Nodes"] if levels else [node_logs.SELF]
        self._add_logs({key: hostnames.get(key, "") for key in sorted({*node_ids, *hostnames})})
        if not self._files:
            raise UnavailableError(self.missing["version.json"])
        self._add("README.txt", self._format_readme())

    def _prepare_get(self, path: str, query: Mapping[str, str] | None = None) -> Callable[[], Any]:
        return lambda: self._client.get(path, query)

    def _add_objects(self) -> dict[str, str]:
        """Add the parts that only the leader serves, and return the nodes' host names by id."""
        gist = self._gist
        nodes = self._add_part(
            "nodes.json", "the nodes", self._prepare_get("/nodes"), allowed.node(gist)
        )
        if nodes is None:  # Each further request would wait just as long for a leader.
            reason = self.missing["nodes.json"]
            self.missing["services, tasks, networks, problems and history"] = reason
            return {}
        hostnames = {node["ID"]: node.get("Description", {}).get("Hostname", "") for node in nodes}
        gist.learn([*hostnames, *hostnames.values()])
        request = self._prepare_get("/services", {"status": "1"})
        services = self._add_part("services.json", "the services", request, allowed.service(gist))
        gist.learn(service["Spec"]["Name"] for service in services or ())
        request = self._prepare_get("/networks", {"filters": json.dumps({"scope": ["swarm"]})})
        networks = self._add_part("networks.json", "the swarm's networks", request, allowed.NETWORK)
        gist.learn(network["Name"] for network in networks or ())
        self._add_part("tasks.json", "the tasks", self._prepare_get("/tasks"), allowed.task(gist))
        request = self._prepare_get("/swarmd/volumes", {"sizes": "1"})
        self._add_part(
            "volumes.json",
            "the sizes of volumes, and the ages of old copies",
            request,
            allowed.VOLUMES,
        )
        about = "what is wrong now; Follows is the Key of a problem's cause"
        self._add_part(
            "problems.json", about, self._prepare_get("/swarmd/problems"), allowed.problem(gist)
        )
        request = self._prepare_get("/swarmd/history", {"limit": str(_MAX_EVENTS)})
        self._add_part(
            "history.json", f"the last {_MAX_EVENTS} events", request, allowed.history(gist)
        )
        return hostnames

    def _add_part(
        self, name: str, about: str, request: Callable[[], Any], shape: allowed.Shape
    ) -> Any:
        """Add and return the allowed parts of a response, or return None if the request fails."""
        try:
            content = allowed.kept(request(), shape)
        except (SwarmError, OSError) as error:
            if isinstance(error, ApiError) and error.status in (401, 403):
                raise  # The user lacks rights, and might send an incomplete report unawares.
            self.missing[name] = _describe_error(error)
            return None
        self._write(name, about, json_text(content, indent=1) + "\n")
        return content

    def _write(self, name: str, about: str, text: str) -> None:
        self._add(name, text)
        self._files.append(f"{name}: {about}")

    def _add_logs(self, hostnames: Mapping[str, str]) -> None:
        ids = list(hostnames)
        with ThreadPoolExecutor(_MAX_PARALLEL_LOGS) as pool:
            for start in range(0, len(ids), _MAX_PARALLEL_LOGS):
                batch = ids[start : start + _MAX_PARALLEL_LOGS]
                for node_id, log_or_error in zip(
                    batch, pool.map(self._fetch_log, batch), strict=True
                ):
                    if isinstance(log_or_error, str):
                        folder = _name_folder(hostnames[node_id], node_id)
                        self.missing[f"the log of {folder}"] = log_or_error
                    else:
                        self._add_log(node_id, log_or_error)

    def _fetch_log(self, node_id: str) -> Json | str:
        """Return the node's log, or the text of the error that prevented fetching it."""
        try:
            return node_logs.fetch(self._client, node_id, {"tail": str(_MAX_LOG_ENTRIES)})
        except (SwarmError, OSError) as error:
            return _describe_error(error)

    def _add_log(self, node_id: str, log: Json) -> None:
        folder = f"nodes/{_name_folder(log.get('Hostname', ''), node_id)}"
        if "Settings" in log:
            # A log that was read from the files of a stopped daemon has no settings.
            about = "its versions and flags"
            self._add_part(f"{folder}/daemon.json", about, lambda: log, allowed.DAEMON)
        entries = (allowed.log_entry(entry, self._gist) for entry in log["Entries"])
        about = f"the last {len(log['Entries'])} entries of its log"
        self._write(f"{folder}/swarmd.log", about, "".join(node_logs.lines(entries)))

    def _format_readme(self) -> str:
        missing = [f"{what}: {self._gist(why)}" for what, why in self.missing.items()]
        return (
            f"A report for a bug, made by swarmd {swarmd.__version__}.\n\n"
            f"Files:\n{_format_list(self._files)}\n"
            f"Missing:\n{_format_list(missing or ['nothing'])}\n{_LEFT_OUT}"
        )


def _describe_error(error: Exception) -> str:
    return error.message if isinstance(error, ApiError) else str(error)


def _name_folder(hostname: str, node_id: str) -> str:
    """Return a safe folder name.  A node chooses its host name, which must not become a path."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", f"{hostname[:64]}-{node_id[:12]}".lstrip("-"))


def _format_list(lines: Sequence[str]) -> str:
    return "".join(f"- {one_line(line)}\n" for line in lines)


def write_bundle(client: Client, name: str, examine: Callable[[], Json]) -> Mapping[str, str]:
    """Write the archive, and return why parts are missing.  `examine` gives the doctor's report."""
    with writing(name) as add:
        report = _Report(client, add)
        report.gather(examine)
    return report.missing
