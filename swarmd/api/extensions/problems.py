"""`GET /swarmd/problems`: lists the swarm's current problems."""

from collections.abc import Container, Mapping

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.health.problem import Problem
from swarmd.lib.advice import Advice, encode_advice, name_administrator
from swarmd.model.user import Rights
from swarmd.wire.times import rfc3339


async def problems(call: Call) -> Response:
    """Respond with the problems that the caller may see, the worst first."""
    found = await call.cluster.problems()
    seen = {
        key: problem
        for key, problem in found.problems.items()
        if call.rights.sees_problem(problem.topic, problem.stack)
    }
    return respond.json([_describe(problem, call.rights, seen) for problem in seen.values()])


def _describe(problem: Problem, rights: Rights, seen: Container[str]) -> dict[str, object]:
    sees_cause = rights.sees_cause(problem.topic, problem.service_id)
    advice = problem.advice if sees_cause else Advice("")
    if not rights.is_root:
        advice = advice._replace(steps=name_administrator(advice.steps))
    return {
        "Key": problem.key,
        "Kind": problem.topic,
        "Severity": problem.severity,
        "Title": problem.title,
        "Cause": str(advice),
        "Command": problem.command,
        "Since": rfc3339(problem.since) if problem.since else "",
        "Follows": problem.follows if problem.follows in seen else "",
        "Stack": problem.stack,
        "ServiceID": problem.service_id,
        "NodeID": problem.node_id,
        "TaskID": problem.task_id,
        "IsFull": problem.is_full,
        "Verdict": problem.verdict if rights.sees_verdict(problem.stack) else "",
        "NeedsAction": problem.needs_action,
        **encode_advice(advice),
    }


HANDLERS: Mapping[str, CallHandler] = {"problem_list": problems}
