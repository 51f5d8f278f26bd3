"""Deploys a commit of a Git branch that the swarm follows, after `follower` has fetched it.

If the commit itself is at fault, the reason is returned as a refusal.  A transient error is raised,
so that the leader tries again.
"""

import hashlib
import json
import re
import shlex
from pathlib import Path

from msgspec.structs import replace

from swarmd.client.http import Client
from swarmd.compose.pin import Pin
from swarmd.deploy.checkout import mask_variables, open_checkout
from swarmd.deploy.commit import repeat_while_outdated
from swarmd.deploy.facts import look_up_digest
from swarmd.deploy.messages import SILENT
from swarmd.deploy.pipeline import ProjectPlan, plan_project
from swarmd.deploy.project import Asked
from swarmd.deploy.pulls import MissingImageError
from swarmd.deploy.request import Request
from swarmd.deploy.revision import terms_of
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError, UnavailableError
from swarmd.model.deployment.branch import BranchSpec, describe_commit
from swarmd.model.deployment.project import Source
from swarmd.ports.follower import FollowerJob, FollowerResult

#: The flags that a refusal of `up` may advise, but that `stack follow` does not accept.
_ONE_TIME_FLAGS = re.compile("--(overwrite-files|keep-files|ignore-node)")
_PRUNING_UP = "`swarmd up --remove-orphans`"
_FINGERPRINT_BYTES = 16
_TRANSIENT_CODES = (
    ErrorCode.NO_LEADER,
    ErrorCode.NO_QUORUM,
    ErrorCode.NOT_AUTHENTICATED,
    ErrorCode.NOT_MANAGER,
    ErrorCode.OUT_OF_SEQUENCE,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.PLAN_OUTDATED,
    ErrorCode.UNAVAILABLE,
    ErrorCode.UNREACHABLE,
)


def send_commit(host: str, root: Path, job: FollowerJob, spec: BranchSpec) -> FollowerResult:
    """Deploy the commit's project as `swarmd up` does, unless it is unchanged or refused.

    If the job is cautious, a commit that puts data at risk is *held*: it is not deployed either.

    Raises SwarmError or OSError if another attempt may succeed.
    """
    variables = job.variables.decode("utf-8-sig", errors="replace")
    try:
        result = repeat_while_outdated(lambda: _send(host, root, job, spec), SILENT.warn)
    except (SwarmError, OSError, UnicodeError) as error:
        message = str(error).encode(errors="replace").decode()
        if message.endswith(_PRUNING_UP):
            # A renamed service takes over the old one's data, which a person has to deploy by hand.
            command = _describe_manual_deployment(job, spec, "--remove-orphans")
            message = message.removesuffix(_PRUNING_UP) + command
        elif _ONE_TIME_FLAGS.search(message):
            message += "\nFollowing takes no such flag. Add it to "
            message += _describe_manual_deployment(job, spec)
        if not _is_transient(error):
            return FollowerResult(commit=job.commit, refusal=mask_variables(message, variables))
        if message == str(error):
            raise
        raise UnavailableError(mask_variables(message, variables)) from error
    return replace(result, refusal=mask_variables(result.refusal, variables))


def _send(host: str, root: Path, job: FollowerJob, spec: BranchSpec) -> FollowerResult:
    asked = Asked(files=spec.files, name=job.stack, directory=spec.directory)
    request = Request(
        profiles=spec.profiles, remove_orphans=spec.remove_orphans, source=Source.BRANCH
    )
    project = open_checkout(root, asked, job.variables.decode("utf-8-sig"))
    _check_pin(project.pin, spec.swarm)
    plan = plan_project(Client(host), project, request, SILENT.warn)
    result = FollowerResult(commit=job.commit, fingerprint=_compute_fingerprint(plan))
    if result.fingerprint == job.fingerprint and not _has_new_images(plan):
        return result
    risks = [*plan.list_risks(), *plan.rehearse(plan.specs)]
    if risks and job.is_cautious:
        refusal = "\n".join(("Nothing was deployed, because of what the commit would do:", *risks))
        return FollowerResult(commit=job.commit, refusal=refusal, is_held=True)
    plan.puller.check_available()
    terms = terms_of(describe_commit(job.commit), is_atomic=False, timeout=0)
    plan.keep_volume_warnings().apply(terms, SILENT)
    return result


def _compute_fingerprint(plan: ProjectPlan) -> str:
    """Hash the project as the commit has it, and nothing that depends on the swarm's state."""
    loaded, _ = plan.project.load(plan.request.profiles)
    payloads = (plan.specs.secrets.specs, plan.specs.configs.specs)
    parts = (loaded.model, payloads, plan.folders.list_contents())
    data = json.dumps(parts, sort_keys=True, default=repr).encode()
    return hashlib.blake2b(data, digest_size=_FINGERPRINT_BYTES).hexdigest()


def _has_new_images(plan: ProjectPlan) -> bool:
    """Return whether a tag now points to another image, as can happen with `pull_policy: always`."""
    deployed = plan.data.swarm.services
    for name, image in plan.rollout.lookups.items():
        digest = image.partition("@")[2] or look_up_digest(plan.client, None, image)
        deployed_image = (
            deployed[name]["TaskTemplate"]["ContainerSpec"]["Image"] if name in deployed else ""
        )
        if not (digest and deployed_image.endswith(digest)):
            return True
    return False


def _describe_manual_deployment(job: FollowerJob, spec: BranchSpec, *flags: str) -> str:
    words = ["--git", f"{spec.url}#{job.commit}", "-p", job.stack, *flags]
    words += [word for name in spec.files for word in ("-f", name)]
    words += [word for name in spec.profiles for word in ("--profile", name)]
    words += ["--project-directory", spec.directory] if spec.directory else []
    words += ["--env-file", "FILE"] if spec.env_secret else []
    variables = f", where FILE has what secret {spec.env_secret} has" if spec.env_secret else ""
    return (
        f"`swarmd up {shlex.join(words)}`{variables}. Then "
        f"run `swarmd stack follow --resume {job.stack}`."
    )


def _check_pin(pin: Pin | None, swarm: str) -> None:
    if pin and swarm not in pin.swarms:
        raise InvalidArgumentError(
            f"{pin}, but following was not started with such a --swarm: start it again with "
            "that flag, or change the pin"
        )


def _is_transient(error: BaseException | None) -> bool:
    if isinstance(error, ConnectionError | MissingImageError):
        return True
    if isinstance(error, SwarmError) and error.code in _TRANSIENT_CODES:
        return True
    return error is not None and _is_transient(error.__cause__)
