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
        key: one
        for key, one in found.problems.items()
        if call.rights.sees_problem(one.topic, one.stack)
    }
    return respond.json(
        [
            {
                "Key": one.key,
                "Kind": one.topic,
                "Severity": one.severity,
                "Title": one.title,
                "Cause": one.cause if call.rights.sees_cause(one.topic, one.service_id) else "",
                "Command": one.command,
                "Since": rfc3339(one.since) if one.since else "",
                "Follows": one.follows if one.follows in seen else "",
                "Stack": one.stack,
                "ServiceID": one.service_id,
                "NodeID": one.node_id,
                "TaskID": one.task_id,
            }
            for one in seen.values()
        ]
    )


HANDLERS: Mapping[str, CallHandler] = {"problem_list": problems}
