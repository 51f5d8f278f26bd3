"""Keeps a deployment from reverting an image that the leader has updated automatically.

A service may *follow* its image's tag: the leader then deploys each new digest of that tag, and
remembers the digests that it had to roll back.
"""

from typing import cast

from swarmd.client.http import Client, path
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.deploy import answers
from swarmd.model.names import short_image, tag_of


def keep_followed_image(
    client: Client, service_id: str, spec: api.ServiceSpec
) -> tuple[api.ServiceSpec, str] | None:
    """Keep the service's current image if deploying the spec's image would be a step back.

    It would be a step back if the spec's image was rolled back before, or if the image is a tag
    without a digest, because nodes may have an old image under that tag.  Return the spec with the
    current image and a warning, or None if the spec's own image is fine.
    """
    template = spec["TaskTemplate"]
    name = spec["Name"]
    image = template["ContainerSpec"]["Image"]
    versions = cast(
        "answers.ServiceVersions", client.get(path("swarmd", "services", service_id, "versions"))
    )
    following = versions.get("Following")
    digest = image.partition("@")[2]
    if not following or following["Tag"] != tag_of(image) or "@" in spec["Labels"][IMAGE_LABEL]:
        return None
    if digest in following["Rejected"]:
        reason = (
            f"{short_image(digest)} was taken back. To try that again: "
            f"swarmd service update --image {image} {name}"
        )
    elif not digest:
        reason = f"the registry gave no digest for {image}"
    else:
        return None
    deployed_service = cast("api.Service", client.get(path("services", service_id)))
    deployed_template = deployed_service["Spec"]["TaskTemplate"]
    new_template = template.copy()
    new_template["ContainerSpec"] = {
        **template["ContainerSpec"],
        "Image": deployed_template["ContainerSpec"]["Image"],
    }
    platforms = deployed_template.get("Placement", {}).get("Platforms", [])
    new_template["Placement"] = {**template.get("Placement", {}), "Platforms": platforms}
    return {**spec, "TaskTemplate": new_template}, f"{name} keeps its image, because {reason}"
