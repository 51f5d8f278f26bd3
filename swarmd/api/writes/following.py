"""Checks and describes the services that follow an image's tag.

For such a service, swarmd watches the registry for a new image under the same tag, and then updates
the service or sends a notification. This module does no I/O.
"""

from swarmd.errors import InvalidArgumentError
from swarmd.model.names import BUILT, STACK_IMAGE_LABEL, short_image, tag_of
from swarmd.model.service import Service
from swarmd.model.settings import FOLLOW_IMAGE, FOLLOW_IMAGE_ACTION, updates_image
from swarmd.model.spec import ServiceSpec


def check_followable(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if the spec follows an image that cannot change.

    An image id is accepted, because a take-over from Docker Compose replaces the tag by an id.
    """
    if not spec.labels.get(FOLLOW_IMAGE):
        return
    if spec.image.startswith(BUILT):
        problem = "no registry has an image that swarmd builds: remove the label"
    elif not (tag_of(spec.image) or spec.image.startswith("sha256:")):
        problem = "the image has a digest but no tag: name the tag, or remove the label"
    elif updates_image(spec.labels) and "@" in spec.labels.get(STACK_IMAGE_LABEL, ""):
        problem = (
            "each deployment would return to the digest in the stack's file: remove the digest "
            f"there, or set {FOLLOW_IMAGE_ACTION} to notify"
        )
    else:
        return
    raise InvalidArgumentError(
        f"{spec.name} cannot have the label {FOLLOW_IMAGE}, because {problem}"
    )


def describe_retry(service: Service | None, spec: ServiceSpec) -> list[str]:
    """Return a warning if a client deploys an image that was rolled back before."""
    _, _, digest = spec.image.partition("@")
    if not (service and service.following and digest in service.following.rejected):
        return []
    return [
        f"{service.name} gets the image {short_image(digest)} again, which was taken back before"
    ]


def show_following(service: Service) -> dict[str, object]:
    """Return the API's field `Following` for a service that follows its tag."""
    if (state := service.following) is None:
        return {}
    return {"Following": {"Tag": state.tag, "Latest": state.latest, "Rejected": state.rejected}}
