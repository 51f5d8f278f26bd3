"""`GET /swarmd/problems`: what is wrong now."""

from collections.abc import Mapping

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.wire.times import rfc3339


async def problems(call: Call) -> Response:
    """Respond with the problems that the caller may see, the worst first."""
    found = await call.cluster.problems()
    seen = {
        key: problem
        for key, problem in found.problems.items()
        if call.rights.sees_problem(problem.topic, problem.stack)
    }
    return respond.json(
        [
            {
                "Key": problem.key,
                "Kind": problem.topic,
                "Severity": problem.severity,
                "Title": problem.title,
                "Cause": problem.cause
                if call.rights.sees_cause(problem.topic, problem.service_id)
                else "",
                "Command": problem.command,
                "Since": rfc3339(problem.since) if problem.since else "",
                "Follows": problem.follows if problem.follows in seen else "",
                "Stack": problem.stack,
                "ServiceID": problem.service_id,
                "NodeID": problem.node_id,
                "TaskID": problem.task_id,
                "IsFull": problem.is_full,
            }
            for problem in seen.values()
        ]
    )


HANDLERS: Mapping[str, CallHandler] = {"problem_list": problems}
