"""Plans the safeguards of `swarmd up`, which keep a site up if a deployment is bad.

The safeguards include pulling images before tasks are replaced, and rolling a failed deployment
back.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from swarmd import compose
from swarmd.compose.project.rollout import add_safeguards, describe_safeguards
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.images import ImagePlanner, read_policies
from swarmd.model.deployment.rollout import PullPolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """How a project is rolled out."""

    images: ImagePlanner
    policies: Mapping[str, PullPolicy]
    #: the plan's lines for the user
    lines: Sequence[str]
    #: the parameters of the deployment header, such as "atomic", for `DeploymentClient`
    terms: Sequence[str]

    @property
    def lookups(self) -> Mapping[str, str]:
        """The image references to pin, for `Options.lookups`."""
        return self.images.lookups

    def guard(self, specs: compose.StackSpecs) -> compose.StackSpecs:
        """Add the rollout's safeguards to the specs."""
        return add_safeguards(specs, self.policies)


def plan_rollout(facts: Facts, plan: DataPlan, specs: compose.StackSpecs, pull: str) -> Rollout:
    """Choose images and safeguards, changing nothing.  `pull` is the value of `--pull`, or ""."""
    policies = read_policies(plan.files.loaded, plan.stack, pull)
    images = ImagePlanner(facts, plan, specs, policies)
    safeguards = describe_safeguards(add_safeguards(specs, policies), plan.swarm.services)
    # Rolling back a first deployment would only remove its logs.
    terms = ("atomic", "guarded") if plan.swarm.services else ()
    return Rollout(
        images=images, policies=policies, lines=(*images.choose(pull), *safeguards), terms=terms
    )
