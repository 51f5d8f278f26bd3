"""Decides what a service keeps of Compose's container after a take-over, and for how long.

A *take-over* moves a project that Docker Compose has run into the swarm.  `Origin` describes the
containers that Compose has made.  A service inherits three things from its container:

- It keeps the host name while it has at most one replica, because programs store data by host name.
- It prefers the node that has its image, until the image or the number of replicas changes.
- Nodes copy that image from one another until the image changes, even after `swarmd down`.
"""

import copy
from dataclasses import replace

from swarmd.compose import api, model
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.take_over import Origin
from swarmd.model.deployment.project import TAKEN_FROM_LABEL
from swarmd.model.settings import PREFER, SHARE_IMAGE

#: An internal label with the inherited host name.  Only the command line reads it.
_HOSTNAME_LABEL = "io.swarmd.project.hostname"


def inherit(loaded: Loaded, stack: str, swarm: Swarm, origin: Origin | None) -> Loaded:
    """Return the project with what its services inherit now from `origin`, or inherited earlier."""
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for name, service in loaded.model["services"].items():
        image = service.get("image", "")
        if deployed := swarm.services.get(name_in(stack, name)):
            labels = deployed["Labels"]
            _keep_hostname(service, labels.get(_HOSTNAME_LABEL, ""))
            if TAKEN_FROM_LABEL not in labels:
                continue
            running_image = deployed["TaskTemplate"]["ContainerSpec"]["Image"]
            if image in (labels.get(IMAGE_LABEL), running_image):
                replicas = deployed["Mode"].get("Replicated", {}).get("Replicas")
                prefers_host = PREFER in labels and replicas == _count_replicas(service)
                _keep_image(
                    service, running_image, labels[TAKEN_FROM_LABEL], prefers_host=prefers_host
                )
        elif former := swarm.former.get(name_in(stack, name)):
            image_id = former["TaskTemplate"]["ContainerSpec"]["Image"]
            _keep_image(service, image_id, former["Labels"][TAKEN_FROM_LABEL], prefers_host=False)
        elif origin and (containers := origin.list_replicas(name)):
            is_replicated = _count_replicas(service) is not None
            _keep_image(service, image, origin.host, prefers_host=is_replicated)
            has_data = any(use.has_data for use in origin.list_uses([name]))
            if has_data and containers[0].has_default_hostname:
                _keep_hostname(service, containers[0].hostname)
    return loaded


def is_taken_over(spec: api.ServiceSpec) -> bool:
    """Whether the service still has something of Compose's container."""
    return TAKEN_FROM_LABEL in spec["Labels"] or _HOSTNAME_LABEL in spec["Labels"]


def _count_replicas(service: model.Service) -> int | None:
    deploy = service.get("deploy", {})
    return deploy.get("replicas", 1) if deploy.get("mode", "replicated") == "replicated" else None


def _keep_hostname(service: model.Service, hostname: str) -> None:
    if hostname and not service.get("hostname") and _count_replicas(service) in (0, 1):
        service["hostname"] = hostname
        service.setdefault("deploy", {}).setdefault("labels", {})[_HOSTNAME_LABEL] = hostname


def _keep_image(service: model.Service, image: str, host: str, *, prefers_host: bool) -> None:
    labels = service.setdefault("deploy", {}).setdefault("labels", {})
    labels[TAKEN_FROM_LABEL] = host
    if image.startswith("sha256:"):
        labels.setdefault(SHARE_IMAGE, "yes")
    if prefers_host:
        labels.setdefault(PREFER, f"node.hostname=={host}")
