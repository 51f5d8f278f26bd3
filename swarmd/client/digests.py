"""Finds an image's digest before it is deployed.

A digest pins the image, so that every node runs the same one whatever happens to the tag.  If the
registry cannot be asked, the service is deployed all the same, unpinned, with Docker's warning
and the reason.
"""

import json

from swarmd.client.http import ApiError, Client, Json, path
from swarmd.errors import UnavailableError
from swarmd.lib.printable import one_line
from swarmd.model.names import BUILT, built_parts, login_advice, tagged_image

_ARM = "arm"
#: The end of the warning for an image whose reason was already given for an earlier one.
SAME_REASON = "could not be accessed either, for the same reason."


def tagged(spec: Json) -> Json:
    """The spec with its image's short name, and ":latest" added if it has no tag or digest.

    The name of a built image also gives the spec its platform.
    """
    image = tagged_image(spec["TaskTemplate"]["ContainerSpec"].get("Image", ""))
    if built := built_parts(image):
        return _with_platforms(
            spec, {"Platforms": [{"architecture": built.architecture, "os": "linux"}]}
        )
    return _with_image(spec, image)


class Digests:
    """Pins the images of one command.  It asks once for each image, and gives each reason once."""

    def __init__(self, client: Client) -> None:
        self._client = client
        #: The registry's answer for each image, or None if it gave none.
        self._answers: dict[str, Json | None] = {}
        #: each reason that was given, and whether its image had a digest
        self._reported_reasons: set[tuple[str, bool]] = set()

    def pinned(self, spec: Json, headers: dict[str, str]) -> tuple[Json, str]:
        """Return the tagged spec with its image's digest and platforms, and a warning or ""."""
        spec = tagged(spec)
        warning = ""
        name = spec["TaskTemplate"]["ContainerSpec"]["Image"]
        # No registry knows an image id, or a built image.
        if name not in self._answers and not name.startswith(("sha256:", BUILT)):
            warning = self._look_up(name, headers)
        distribution = self._answers.get(name)
        if distribution is None:
            return spec, warning
        pinned_name = name if "@" in name else f"{name}@{distribution['Descriptor']['digest']}"
        return _with_platforms(_with_image(spec, pinned_name), distribution), ""

    def _look_up(self, image: str, headers: dict[str, str]) -> str:
        """Ask the registry about an image, and record its answer.

        Return a warning if that fails.
        """
        self._answers[image] = None
        try:
            answer = self._client.call("GET", path("distribution", image, "json"), headers=headers)
            self._answers[image] = json.loads(answer.read())
        except (ApiError, UnavailableError) as error:
            reason = one_line(error.message if isinstance(error, ApiError) else str(error))
            advice = login_advice(reason, image, has_login=bool(headers))
            reason_key = (advice or reason, "@" in image)
            if reason_key in self._reported_reasons:
                return f"image {image} {SAME_REASON}"
            self._reported_reasons.add(reason_key)
            return f"{_describe_unreachable(image)}Reason: {reason}\n{advice}".rstrip() + "\n"
        return ""


def _with_image(spec: Json, image: str) -> Json:
    template = spec["TaskTemplate"]
    container = {**template["ContainerSpec"], "Image": image}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}


def _with_platforms(spec: Json, distribution: Json) -> Json:
    template = spec["TaskTemplate"]
    placement = {**(template.get("Placement") or {}), "Platforms": _platforms(distribution)}
    return {**spec, "TaskTemplate": {**template, "Placement": placement}}


def _platforms(distribution: Json) -> list[Json]:
    # Variants of arm are not told apart by nodes (moby#34875), so any of them will do.
    return [
        {
            "Architecture": ""
            if platform.get("architecture") == _ARM
            else platform["architecture"],
            "OS": platform["os"],
        }
        for platform in distribution.get("Platforms") or ()
    ]


def _describe_unreachable(image: str) -> str:
    if "@" in image:  # its digest is known, so all nodes run the same version
        return (
            f"image {image} could not be accessed on a registry,\n"
            "so a node that lacks it may fail to pull it.\n"
        )
    return (
        f"image {image} could not be accessed on a registry to record\n"
        "its digest. Each node will access "
        f"{image} independently,\n"
        "possibly leading to different nodes running different\n"
        "versions of the image.\n"
    )
