"""Plans the safeguards of `swarmd up`, which keep a site up if a deployment is bad.

The safeguards include pulling images before tasks are replaced, and rolling a failed deployment
back.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from swarmd import compose
from swarmd.compose.project.rollout import add_safeguards, describe_safeguards
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.images import ImagePlanner, read_policies
from swarmd.model.deployment.rollout import PullPolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """How a project is rolled out."""

    #: the choice of images, or None if the managers are too old for that
    images: ImagePlanner | None = None
    policies: Mapping[str, PullPolicy] = field(default_factory=dict)
    #: the plan's lines for the user
    lines: Sequence[str] = ()
    #: the parameters of the deployment header, such as "atomic", for `DeploymentClient`
    terms: Sequence[str] = ()
    #: the value of `Options.resolve_image`
    resolve_image: str = "never"

    @property
    def lookups(self) -> Mapping[str, str]:
        """The image references to pin, for `Options.lookups`."""
        return self.images.lookups if self.images else {}

    def guard(self, specs: compose.StackSpecs) -> compose.StackSpecs:
        """Add the rollout's safeguards to the specs, if the managers support them."""
        return add_safeguards(specs, self.policies) if self.images else specs


def plan_rollout(
    facts: Facts,
    plan: DataPlan,
    specs: compose.StackSpecs,
    pull: str,
    warn: Callable[[str], None],
) -> Rollout:
    """Choose images and safeguards, changing nothing.  `pull` is the value of `--pull`, or ""."""
    if not plan.swarm.has_safeguards():
        warn(
            "The managers are too old to take a failed deployment back, or to follow pull "
            "policies: upgrade swarmd on all of them"
        )
        return Rollout(resolve_image="changed" if pull in ("", PullPolicy.MISSING) else pull)
    policies = read_policies(plan.files.loaded, plan.stack, pull)
    images = ImagePlanner(facts, plan, specs, policies)
    safeguards = describe_safeguards(add_safeguards(specs, policies), plan.swarm.services)
    # Rolling back a first deployment would only remove its logs.
    terms = ("atomic", "guarded") if plan.swarm.services else ()
    return Rollout(
        images=images, policies=policies, lines=(*images.choose(pull), *safeguards), terms=terms
    )
