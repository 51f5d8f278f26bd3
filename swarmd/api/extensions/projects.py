"""`/swarmd/stacks/{id}/project`: what a client has to know before it deploys a stack.

A project is a stack that `swarmd up` has deployed with the semantics of Docker Compose. Manual
settings are labels that were set by hand, and that a deployment keeps. The premises describe the
state on which the client bases its plan, so that `/deploy` can refuse an outdated plan.
"""

from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call
from swarmd.api.extensions._handovers import report_handover
from swarmd.api.extensions._homes import find_places
from swarmd.api.message import Response
from swarmd.stacks.files import find_files
from swarmd.stacks.manual_settings import list_manual_settings
from swarmd.stacks.premises import list_premises
from swarmd.stacks.protection import find_protection
from swarmd.stacks.saves import list_undone_images
from swarmd.stacks.sources import find_branch, find_source, is_project, map_folders


async def inspect_project(call: Call) -> Response:
    """Respond with the stack's dialect, source and manual settings, and a plan's premises."""
    view = call.view
    stack = call.request.params["id"]
    services = view.services_in(stack)
    branch = find_branch(view, stack)
    manual = {service.name: list_manual_settings(view, service) for service in services}
    handover = report_handover(view, stack)
    if handover and not call.rights.is_root:  # errors may name anybody's containers
        handover = replace(handover, kept=(), error="", revert_error="")
    files = find_files(view, stack)
    is_edited = any(file.inputs and file.inputs.edited for file in files)
    return respond.json(
        {
            "IsCompose": is_project(view, stack),
            "WasDeployed": bool(services) or stack in view.stacks(),
            "Source": find_source(view, stack),
            "Branch": branch.spec if branch else None,
            "ManualSettings": {name: labels for name, labels in manual.items() if labels},
            "Folders": map_folders(view, stack),
            "Protection": find_protection(view, stack),
            "UndoneImages": list_undone_images(view, stack),
            "Handover": handover,
            "Places": find_places(view, call.rights),
            "Premises": list_premises(view, stack),
            **({"Files": files} if is_edited or call.request.flag("files") else {}),
        }
    )
