"""Warns that the next deployment will undo a manual rollback.  This module does no I/O.

A rollback changes a service, but not the Compose files from which the service was deployed.
"""

from swarmd.lib.advice import Advice, NextStep
from swarmd.model.names import BUILT, NAMESPACE_LABEL, STACK_IMAGE_LABEL
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.manual_settings import find_deployed_spec
from swarmd.store.view import View


def describe_unchanged_files(view: View, current: ServiceSpec, restored: ServiceSpec) -> list[str]:
    """Return a warning if the rollback takes back what the last deployment has brought."""
    image = current.labels.get(STACK_IMAGE_LABEL)
    deployed = find_deployed_spec(view, current) if image else None
    if deployed is None or deployed.labels.get(STACK_IMAGE_LABEL) != image:
        return []
    stack = current.labels[NAMESPACE_LABEL]
    former_image = restored.labels.get(STACK_IMAGE_LABEL, "")
    if former_image not in ("", image) and not any(
        name.startswith(BUILT) for name in (former_image, deployed.image)
    ):
        cause = (
            f"the files of {stack} still name {image} for {current.name}, so their next "
            "deployment brings it back"
        )
        step = NextStep(f"write {former_image} or a mended image into them before you deploy again")
    elif deployed.task_template == current.task_template != restored.task_template:
        cause = (
            f"the files of {stack} stay as they are, so their next deployment can bring back "
            f"the version of {current.name} that this ends"
        )
        step = NextStep("mend them, or their image, before you deploy again")
    else:
        return []
    return [str(Advice(cause, (step,)))]
