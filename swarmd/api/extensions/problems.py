"""`GET /swarmd/problems`: what is wrong now."""

from collections.abc import Mapping

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.health.deployments import stack_key
from swarmd.health.problem import Problem, Topic
from swarmd.model.user import Rights
from swarmd.wire.times import rfc3339


async def problems(call: Call) -> Response:
    """Respond with the problems that the caller may see, the worst first."""
    found = await call.cluster.problems()
    seen = {key: one for key, one in found.problems.items() if _sees(call.rights, one)}
    return respond.json(
        [
            {
                "Key": one.key,
                "Kind": one.topic,
                "Severity": one.severity,
                "Title": one.title,
                "Cause": "" if _may_quote_a_spec(one) and not call.rights.sees_specs else one.cause,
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


def _may_quote_a_spec(problem: Problem) -> bool:
    return problem.key == stack_key(problem.stack)


def _sees(rights: Rights, problem: Problem) -> bool:
    """As much as the lists of nodes, services, logins and receivers show to the caller."""
    if problem.topic in (Topic.LOGIN, Topic.RECEIVER):
        return rights.is_root
    return problem.topic is Topic.NODE or rights.sees(problem.stack)


HANDLERS: Mapping[str, CallHandler] = {"problem_list": problems}
