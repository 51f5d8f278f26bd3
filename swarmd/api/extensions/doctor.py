"""`GET /swarmd/doctor`: diagnoses this node or the whole swarm, and suggests fixes.

    {"Nodes": ["host1", "host2"],
     "InLine": ["host2"],
     "Findings": [{"Node": "host1", "Severity": "problem", "Text": "…", "Remedy": "ufw allow …"}]}

`InLine` lists the nodes that have set up the swarm's networks as the managers have asked. A manager
asks all nodes, and its report begins with the leader's list of problems. With `?local=1`, the
report covers only the node that is asked. So does every report of a worker, or of a daemon without
a swarm.
"""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Protocol

import msgspec

from swarmd.api import respond
from swarmd.api.extensions.doctor_report import Told, report, report_without_records
from swarmd.api.message import Handler, Request, Response
from swarmd.dispatcher.nodes import ENGINE_AWAY
from swarmd.dispatcher.scheduler.lost_data import advise_if_lost
from swarmd.dispatcher.scheduler.stateful import homes
from swarmd.errors import SwarmError, UnavailableError
from swarmd.health.doctor import swarm_findings
from swarmd.health.doctor.facts import Answered, Finding, Severity
from swarmd.health.doctor.listed import Row, to_finding
from swarmd.health.hosts import has_expired, node_key
from swarmd.health.losses import find_doubts, find_losses
from swarmd.health.stranded import assess_slots
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.task import TaskState
from swarmd.ports import Crypto, Timestamp
from swarmd.routes.report import route_problems
from swarmd.store.losses import list_stranded_slots
from swarmd.store.view import View
from swarmd.volumes.status import problems
from swarmd.wire.swarm import Standing


class Examination(Protocol):
    """Runs the doctor's checks on nodes.  The daemon implements it, along with `Cluster`."""

    async def examine(self, *, is_local: bool) -> Sequence[Answered]:
        """Check every node that can be asked, or only this one if `is_local`."""
        ...

    def standing(self) -> Standing:
        """Return this node's swarm status and role."""
        ...

    def now(self) -> Timestamp:
        """Cluster time.  Managers only."""
        ...

    def view(self) -> View:
        """Return the committed state.  Managers only."""
        ...


class Doctor:
    """The handler for `/swarmd/doctor`."""

    def __init__(
        self, examination: Examination, crypto: Crypto, list_problems: Handler | None = None
    ) -> None:
        """`list_problems` answers `GET /swarmd/problems`, on the leader."""
        self._list_problems = list_problems
        self._examination = examination
        self._crypto = crypto

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"doctor": self.examine}

    async def examine(self, request: Request) -> Response:
        """Respond with the findings for the swarm, or for this node if `local` is set."""
        is_local = request.flag("local")
        nodes = await self._examination.examine(is_local=is_local)
        standing = self._examination.standing()
        if all(node.node_id != standing.node_id for node in nodes):
            # The leader has not heard from this node yet.
            nodes = [*await self._examination.examine(is_local=True), *nodes]
        nodes = swarm_findings.told_apart(nodes)
        if is_local or not standing.is_manager or standing.state == "error":
            return respond.json(report_without_records(nodes, standing))
        view = self._examination.view()
        now = self._examination.now()
        route_findings = without_route(view, nodes)
        if self._list_problems is None or any(node.is_leaderless for node in nodes):
            return respond.json(report(nodes, self._read_records(view, now), route_findings))
        try:
            leader_problems = await _fetch_problems(self._list_problems, request)
        except SwarmError as error:
            text = f"The swarm's problems cannot be listed: {error}."
            failure = "", Finding(severity=Severity.PROBLEM, text=text)
            return respond.json(
                report(nodes, [failure, *self._read_records(view, now)], route_findings)
            )
        problem_findings = [
            to_finding(problem, _describe_lost_host(view, problem, now))
            for problem in leader_problems
        ]
        return respond.json(
            {
                **report(nodes, _list_unheard(view), route_findings, problem_findings),
                "IsWhole": True,
            }
        )

    def _read_records(self, view: View, now: Timestamp) -> list[Told]:
        """Return findings from this manager's own records, for use without the leader's list.

        These records may be out of date, so only findings that stay true as time passes are made.
        """
        routes = [
            ("", Finding(severity=Severity.PROBLEM, text=text, remedy="swarmd route ls"))
            for text in route_problems(view, self._crypto, now)
        ]
        return [
            *_list_losses(view, now),
            *down(view, now),
            *doubts(view),
            *backups(view, now),
            *routes,
        ]


async def _fetch_problems(handler: Handler, request: Request) -> list[Row]:
    """Return the leader's list of problems.  Raises SwarmError."""
    response = await handler(msgspec.structs.replace(request, target="/swarmd/problems", query={}))
    if response.status != HTTPStatus.OK or not isinstance(response.body, bytes):
        raise UnavailableError(f"the leader answered with status {response.status}")
    return msgspec.json.decode(response.body, type=list[Row])


def _describe_lost_host(view: View, problem: Row, now: Timestamp) -> str:
    """Return the full text for a lost host, or an empty string for any other problem.

    Callers with limited rights see the list of problems.  The list's own text therefore names
    neither the replicas whose data is on the host, nor the command that removes the host.
    """
    node = view.node(problem["NodeID"])
    if node is None or problem["Key"] != node_key(node.id):
        return ""
    if node.status.state is not NodeState.DOWN or node.status.message == ENGINE_AWAY:
        return ""
    return _describe_down(view, node, now).text


def _list_losses(view: View, now: Timestamp) -> list[Told]:
    return [
        ("", Finding(severity=Severity.PROBLEM, text=f"{problem.title}: {problem.advice}."))
        for problem in find_losses(view, now)
    ]


def doubts(view: View) -> list[Told]:
    """Return a finding for each replica whose node may have old data, even if its task runs."""
    return [
        ("", Finding(severity=Severity.PROBLEM, text=f"Service {service.name}: {problem.advice}."))
        for problem in find_doubts(view)
        if (service := view.service(problem.service_id))
    ]


def without_route(view: View, nodes: Sequence[Answered]) -> list[Told]:
    """Return a finding for each node whose tasks get mesh clients but have no route to them.

    The clients are assumed to be on a local network if no node has a default route, or if the port
    is published only on chosen addresses.
    """
    routed = [(node, node.examined.host.has_route_out) for node in nodes if node.examined]
    node_with_route = next((node.hostname for node, has_route in routed if has_route), None)
    return [
        (node.hostname, swarm_findings.no_route_out(services, node_with_route))
        for node, has_route in routed
        if node_with_route
        and has_route is False
        and (services := _list_published_services(view, node.node_id))
    ]


def _list_published_services(view: View, node_id: str) -> list[str]:
    tasks = (
        task for task in view.tasks_on(NodeID(node_id)).values() if task.state is TaskState.RUNNING
    )
    return sorted(
        {
            spec.name
            for spec in map(view.spec_of, tasks)
            if PUBLISH_ON not in spec.labels and any(port.is_ingress for port in spec.ports)
        }
    )


def backups(view: View, now: Timestamp) -> list[Told]:
    """A finding for each backup that has failed or is overdue, and each failed trial or prune."""
    remedy = "swarmd volume ps"
    return [
        (
            "",
            Finding(severity=Severity.PROBLEM, text=f"{text[0].upper()}{text[1:]}.", remedy=remedy),
        )
        for _, text in problems(view, now)
    ]


def down(view: View, now: Timestamp | None = None) -> list[Told]:
    """Return a finding for each node that is down or never reported, unless it left the swarm."""
    nodes = [node for node in view.nodes().values() if not node.status.has_left]
    lost = (node for node in nodes if node.status.state is NodeState.DOWN)
    return [*(("", _describe_down(view, node, now)) for node in lost), *_list_unheard(view)]


def _describe_down(view: View, node: Node, now: Timestamp | None) -> Finding:
    slots = list_stranded_slots(view, node)
    outlook = assess_slots(view, slots, node, now or view.time)
    if outlook.is_any_coming_back:
        return swarm_findings.down_with_returning_slots(node.hostname or node.id, str(outlook))
    return swarm_findings.down(
        node.hostname,
        node.id,
        _list_waiting_slots(view, node),
        is_manager=bool(node.member),
        advice=advise_if_lost(view, slots, now),
        has_expired=has_expired(node, now),
    )


def _list_unheard(view: View) -> list[Told]:
    """Return a finding for each node that has joined, but has never reported to a leader."""
    nodes = (node for node in view.nodes().values() if not node.status.has_left)
    return [("", swarm_findings.unheard(node.id)) for node in nodes if not node.hostname]


def _list_waiting_slots(view: View, node: Node) -> list[str]:
    """Return the names of the sticky slots that wait for the node."""
    pending = (task for task in view.tasks() if task.is_wanted and task.state is TaskState.PENDING)
    return sorted(
        task.short_name(view.spec_of(task).name) for task in pending if node in homes(view, task)
    )
