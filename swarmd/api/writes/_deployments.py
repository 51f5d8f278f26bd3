"""Tells where a client's spec comes from, and lists the risks of one from a stack's files."""

from swarmd.api.message import Request
from swarmd.model.routing.route_guards import describe_openings
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import describe_lost_copies
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.stacks.kept_protection import Origin, drop_passed_settings
from swarmd.store.view import View


def read_origin(request: Request) -> Origin:
    """Return where the request's spec comes from.

    swarmd's clients say it by `keepSettings`.  The `service update` of Docker, and of swarmd before
    0.7, is known by `registryAuthFrom`, which `stack deploy` never sends.  A library may send that as
    a default, but it has a user agent of its own.
    """
    if "keepSettings" in request.query:
        return Origin.FILES if request.flag("keepSettings") else Origin.EDIT
    agent = request.header("User-Agent")
    is_command = not agent or agent.startswith("Docker-Client/")
    return Origin.EDIT if is_command and "registryAuthFrom" in request.query else Origin.UNKNOWN


def list_deployment_risks(view: View, old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Return the warnings that make an unattended deployment wait for a person."""
    risks = list(describe_lost_copies(drop_passed_settings(view, old, new), new))
    if risks != list(describe_lost_copies(old, new)):
        owner = new.labels[SHARED_HOME]
        risks.append(f"{new.name} joins the home of {owner}, which makes its copies from now on")
    return [*risks, *describe_openings(old, new)]
