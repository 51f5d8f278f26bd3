"""Finds images that are in no registry and would be lost with a single node.  Pure."""

from collections.abc import Iterator

from swarmd.dispatcher.local_images import is_copied, list_other_nodes, locate_images, name_image
from swarmd.health.hosts import node_key
from swarmd.health.problem import MINUTE, SLOW, Problem, Topic
from swarmd.lib.printable import quote_word
from swarmd.model.names import built_parts
from swarmd.model.node import Node
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import SCHEDULE
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of


def find_single_images(view: View, service: Service, now: Timestamp) -> Iterator[Problem]:
    """Yield at most one problem.  A node that has just come up has a minute to get its copy."""
    spec = view.spec(service)
    if spec.mode.kind.is_job and SCHEDULE not in spec.labels:
        return  # it runs again only for a user, who would see it fail
    for stored, nodes in locate_images(view, service):
        if nodes is None or len(nodes) > 1:
            continue
        others = list_other_nodes(view, stored, nodes[0].id if nodes else "")
        if any(now - node.status.since >= MINUTE for node in others):
            yield _describe(service, stored, nodes[0]) if nodes else _describe_loss(service, stored)
            return


def _describe(service: Service, stored: StoredSpec, node: Node) -> Problem:
    name = name_of(node)
    if is_copied(stored):
        advice = "The leader keeps trying to copy it, and its log says why that fails"
        command = "swarmd node ls"
    else:
        advice = (
            f"Push it to a registry and deploy again, or run `docker save "
            f"{quote_word(stored.spec.image)}` there, and `docker load` on the other nodes"
        )
        command = f"swarmd service ps {service.name}"
    return Problem(
        key=f"image-copies/{service.id}",
        topic=Topic.IMAGE,
        title=f"only {name} has the image of {service.name}",
        cause=f"no registry is known to have {name_image(stored)}, so its tasks could not start "
        f"elsewhere if {name} died. {advice}",
        command=command,
        grace=SLOW,
    )


def _describe_loss(service: Service, stored: StoredSpec) -> Problem:
    advice = "Deploy it with --build" if built_parts(stored.spec.image) else "Load it on a manager"
    return Problem(
        key=f"image-copies/{service.id}",
        topic=Topic.IMAGE,
        title=f"no node that is up has the image of {service.name}",
        cause=f"no registry is known to have {name_image(stored)} either. {advice}",
        command=f"swarmd service ps {service.name}",
        grace=SLOW,
        follows=next(map(node_key, stored.image_nodes or ()), ""),
    )
