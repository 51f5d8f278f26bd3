"""Deploys the commit that the follower has fetched, and tells its faults from passing ones."""

import contextlib
import re
from pathlib import Path

from swarmd.client.http import Client
from swarmd.compose.envfile import parse_as_compose
from swarmd.compose.pin import Pin
from swarmd.deploy.checkout import open_checkout
from swarmd.deploy.messages import SILENT
from swarmd.deploy.pipeline import Request, plan_project
from swarmd.deploy.project import Asked
from swarmd.deploy.pulls import MissingImageError
from swarmd.deploy.revision import terms_of
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.model.branch import BranchSpec, describe_commit
from swarmd.ports.follower import FollowerJob

#: Shorter values, such as 1 or true, occur in messages by chance.
_MIN_MASKED_CHARS = 6
#: Suggested commands and grants must work as they are printed.
_ADVICE = r"(`swarmd [^`]*`|(?m:^ *swarmd .*)|the grant \S+)"
_TRANSIENT = (
    ErrorCode.NO_LEADER,
    ErrorCode.NO_QUORUM,
    ErrorCode.NOT_AUTHENTICATED,
    ErrorCode.NOT_MANAGER,
    ErrorCode.OUT_OF_SEQUENCE,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.UNAVAILABLE,
    ErrorCode.UNREACHABLE,
)


def deploy_commit(host: str, root: Path, job: FollowerJob, spec: BranchSpec) -> str:
    """Send the project as `swarmd up` does, and return the refusal if there is one.

    Raises SwarmError or OSError if another attempt may succeed.
    """
    asked = Asked(files=spec.files, name=job.stack, directory=spec.directory)
    request = Request(profiles=spec.profiles, remove_orphans=spec.remove_orphans)
    terms = terms_of(describe_commit(job.commit), is_atomic=False, timeout=0)
    try:
        project = open_checkout(root, asked, job.variables.decode("utf-8-sig"))
        _check_pin(project.pin, spec.swarm)
        plan = plan_project(Client(host), project, request, SILENT.warn)
        plan.rehearse(plan.specs)
        if plan.rollout.images:
            plan.rollout.images.check_available()
        plan.deploy(plan.prepare(SILENT), terms, SILENT)
    except (SwarmError, OSError, UnicodeError) as error:
        if _is_transient(error):
            raise
        return _mask(str(error).encode(errors="replace").decode(), job.variables)
    return ""


def _check_pin(pin: Pin | None, swarm: str) -> None:
    if pin and swarm not in pin.swarms:
        raise InvalidArgumentError(
            f"{pin}, but following was not started with such a --swarm: start it again with "
            "that flag, or change the pin"
        )


def _is_transient(error: BaseException | None) -> bool:
    if isinstance(error, ConnectionError | MissingImageError):
        return True
    if isinstance(error, SwarmError) and error.code in _TRANSIENT:
        return True
    return error is not None and _is_transient(error.__cause__)


def _mask(refusal: str, variables: bytes) -> str:
    """A refusal is stored and sent to receivers, so it must not quote the secret."""
    parts = re.split(_ADVICE, refusal)  # prose and advice in turn
    with contextlib.suppress(InvalidArgumentError, UnicodeError):  # then no value was used
        values = parse_as_compose(variables.decode(), {}, name=".env", warn=SILENT.warn)
        for name, value in sorted(values.items(), key=lambda item: -len(item[1])):
            if len(value) >= _MIN_MASKED_CHARS:
                parts[::2] = [part.replace(value, f"(the value of {name})") for part in parts[::2]]
    return "".join(parts)
