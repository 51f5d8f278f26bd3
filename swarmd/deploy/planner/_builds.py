"""Decides which services with `build` run an image that exists already."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import cast

from swarmd import compose
from swarmd.compose import api, model
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.reading.document import Json
from swarmd.deploy.ship.steps import with_images
from swarmd.model.names import BUILT


def skip_builds(
    loaded: compose.Loaded,
    stack: str,
    deployed: Mapping[str, api.ServiceSpec],
    wanted: Collection[str],
) -> compose.Loaded:
    """Replace each `build` by the deployed build, or else by `image`.  Raises ComposeError."""
    images = {}
    for name, service in _find_builds(loaded).items():
        deployed_image = _get_deployed_image(deployed, stack, name)
        is_built = deployed_image.startswith((BUILT, "sha256:"))
        image = deployed_image if is_built else service.get("image")
        if image:
            images[name] = image
        elif name in wanted or not wanted:
            raise loaded.place("services", name, "build").refusal(
                "no build of it is deployed, and it names no image: leave --no-build out"
            )
    return replace_builds(loaded, images)


def prefer_pulls(
    loaded: compose.Loaded,
    stack: str,
    deployed: Mapping[str, api.ServiceSpec],
    is_published: Callable[[str], object],
) -> compose.Loaded:
    """Drop the builds of published images whose `pull_policy` asks for a pull."""
    images = {}
    for name, service in _find_builds(loaded).items():
        image = service.get("image")
        is_pulled = service.get("pull_policy", "build") not in ("build", "never")
        if (
            image
            and is_pulled
            and (image == _get_deployed_image(deployed, stack, name) or is_published(image))
        ):
            images[name] = image
    return replace_builds(loaded, images)


def _find_builds(loaded: compose.Loaded) -> dict[str, model.Service]:
    return {
        name: service for name, service in loaded.written["services"].items() if "build" in service
    }


def _get_deployed_image(deployed: Mapping[str, api.ServiceSpec], stack: str, name: str) -> str:
    return deployed.get(name_in(stack, name), {}).get("Labels", {}).get(IMAGE_LABEL, "")


def replace_builds(loaded: compose.Loaded, images: Mapping[str, str]) -> compose.Loaded:
    """Return the project in which these services run these images, and build nothing."""
    services = dict(loaded.written["services"])
    secrets: list[str] = []
    for name in images:
        service = services[name].copy()
        build = cast("Json", service.pop("build", None))
        if isinstance(build, dict) and isinstance(build_secrets := build.get("secrets"), list):
            secrets += [
                str(item.get("source") if isinstance(item, dict) else item)
                for item in build_secrets
            ]
        services[name] = service
    written: model.Model = {**loaded.written, "services": services}
    return replace(with_images(loaded, images, secrets), written=written)
