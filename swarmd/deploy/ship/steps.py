"""Checks all builds of a stack, runs them, and uploads the layers that the swarm lacks.

To *ship* an image is to upload it to a manager, without a registry.
"""

import contextlib
import importlib
import itertools
import json
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import IO, Any, cast

from swarmd.client.background import run_in_background
from swarmd.client.http import Client, Json, path
from swarmd.client.progress import report_progress
from swarmd.compose import Loaded, api
from swarmd.compose.dialects.relations import in_start_order
from swarmd.compose.model import Model
from swarmd.deploy.ship import tags
from swarmd.deploy.ship._streaming import has_digest_names, stream_archive
from swarmd.deploy.ship.archives import config_of, write_archive, write_layers
from swarmd.deploy.ship.copies import PendingCopies, warn_of_missing_copies
from swarmd.deploy.ship.docker import Docker, has_classic_store
from swarmd.deploy.ship.known_layers import KnownLayers
from swarmd.deploy.ship.platforms import architecture_of, node_platforms
from swarmd.deploy.ship.recipes import Recipe, recipes
from swarmd.engine.archive import digest_of, layers_of
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.large_files import choose_large_temp_dir
from swarmd.lib.printable import one_line
from swarmd.model.names import BUILT, built_name, is_image, is_mutable
lazy from swarmd.deploy.ship.push import fetch_layers

#: Gets one message, without a final line break.
Say = Callable[[str], None]


def build_and_ship(  # noqa: PLR0913 - the keywords are optional
    client: Client,
    stack: str,
    loaded: Loaded,
    folder: Path,
    say: tuple[Say, Say],
    *,
    is_quiet: bool = False,
    nodes: Collection[api.Node] = (),
    on_built: Callable[[str, Json], None] = lambda _name, _image: None,
    copies: PendingCopies | None = None,
) -> Loaded:
    """Build and ship the images, and return the stack with their names in its services.

    No service changes, and nothing is shipped unless all builds succeed.  Raises SwarmError.

    `folder` is the absolute path of the first file's folder.  `say` has the callbacks for progress
    and for warnings.  With `is_quiet`, the builder prints only its errors.  The `nodes` are fetched
    unless they are given.  `on_built` is called with each new image name and the image's `docker
    image inspect`.  If `copies` is given, it makes the spare copies later, so that they delay no
    task.
    """
    if not any("build" in service for service in loaded.written["services"].values()):
        return loaded
    known_layers = KnownLayers(client, stack)
    build_recipes = recipes(
        loaded, str(folder), node_platforms(nodes or cast("list[api.Node]", client.list("/nodes")))
    )
    shipper = _Shipper(client, stack, Docker(), say, known_layers)
    for recipe in build_recipes:
        shipper.docker.check(recipe)
    if loaded.is_compose:
        order = in_start_order(loaded.model["services"])
        build_recipes.sort(key=lambda recipe: order.index(recipe.service))
    built = {}
    with shipper.cleanup:
        # Import the slow `push` module now, because this process is idle while the builder works.
        shipper.cleanup.enter_context(run_in_background(_import_push))
        for recipe in build_recipes:
            built[recipe.service] = shipper.build(recipe, is_quiet=is_quiet)
            if loaded.is_compose and (
                local_name := _name_as_compose(loaded, stack, recipe.service)
            ):
                shipper.tag(built[recipe.service], local_name)
        # Stale tags are removed only after the builds, which may use their images as a cache.
        # Deleting large images takes long, so it runs in the background during the upload.
        with run_in_background(shipper.remove_stale_tags):
            names = {
                service: shipper.ship(service, image, copies) for service, image in built.items()
            }
    if copies:
        copies.start()
    for service, name in names.items():
        on_built(name, built[service])
    return with_images(loaded, names, [name for recipe in build_recipes for name in recipe.secrets])


def _import_push() -> None:
    importlib.import_module("swarmd.deploy.ship.push")


def _now() -> float:
    return time.time()  # noqa: TID251 - a later command compares it with its own time


def _name_as_compose(loaded: Loaded, stack: str, service: str) -> str:
    """Return the tag that Compose would give the service's image, or "" if it can have none.

    A later build finds the image by this tag.
    """
    name = loaded.written["services"][service].get("image") or f"{stack}-{service}".lower()
    return name if is_image(name) and is_mutable(name) else ""


def with_images(loaded: Loaded, names: Mapping[str, str], build_secrets: Sequence[str]) -> Loaded:
    """Return the stack with these images, and without the secrets that only builds read.

    A service without `build` also gets a built image if its `image` is that of a service with
    `build`.
    """
    services = cast("Mapping[str, Mapping[str, Any]]", loaded.model["services"])
    by_tag = {
        _normalize_tag(services[key]): name
        for key, name in names.items()
        if _normalize_tag(services[key])
    }
    images = {
        key: names.get(key) or by_tag.get(_normalize_tag(service))
        for key, service in services.items()
    }
    used_secrets = {
        secret["source"] for service in services.values() for secret in service.get("secrets", ())
    }
    model = {
        **loaded.model,
        "services": {
            name: {**service, "image": images[name]} if images[name] else service
            for name, service in services.items()
        },
        "secrets": {
            name: secret
            for name, secret in loaded.model["secrets"].items()
            if name in used_secrets or name not in build_secrets
        },
    }
    handled_keys = {(service, key) for service in names for key in ("build", "platform")}
    notes = tuple(note for note in loaded.notes if (note.service, note.key) not in handled_keys)
    return replace(loaded, model=cast("Model", model), notes=notes)


def _normalize_tag(service: Mapping[str, Any]) -> str:
    return str(service.get("image", "")).removesuffix(":latest")


class _Shipper:
    """Builds and ships the images of one stack."""

    def __init__(
        self, client: Client, stack: str, docker: Docker, say: tuple[Say, Say], known: KnownLayers
    ) -> None:
        self._client = client
        self._stack = stack
        self.docker = docker
        self._progress, self._warn = say
        self._known_layers = known
        self._has_new_image = False
        #: the ids of the services' former builds
        self._replaced_ids: list[str] = []
        #: removes the builds' temporary tags
        self.cleanup = contextlib.ExitStack()

    def build(self, recipe: Recipe, *, is_quiet: bool) -> Json:
        """Build one image, and return its `docker image inspect`."""
        architecture = architecture_of(recipe.platform)
        platform_note = ""
        if not self.docker.seems_native(architecture):
            platform_note = f" for {recipe.platform}, on an engine for {self.docker.architecture}"
        self._progress(f"Building {recipe.service}{platform_note}")
        repository = built_name(self._stack, recipe.service, "", "").partition(":")[0]
        tag = tags.PREFIX + repository.removeprefix(BUILT)
        # Build under a unique tag first.  Another command may build the same service on this
        # engine meanwhile, and would then move `tag` to its own image.
        temporary_tag = tags.make_temporary_tag(tag, _now())
        self.cleanup.callback(tags.remove_temporary_tag, self.docker, temporary_tag, self._warn)
        former_id = self.docker.find_id(tag)
        image = self.docker.build(recipe, temporary_tag, is_quiet=is_quiet)
        if image is None:
            advice = (
                f". A build for {recipe.platform} may need buildx and QEMU" if platform_note else ""
            )
            raise recipe.at.refusal(
                f"it failed, so nothing was deployed: see the lines above{advice}"
            )
        if former_id and former_id != image["Id"]:
            self._replaced_ids.append(former_id)
        # Without buildx, the builder uses the tagged image as its cache for the next build.
        self.tag(image, tag)
        if (image["Os"], image["Architecture"]) != ("linux", architecture):
            raise recipe.at.refusal(
                f"the image is for {image['Os']}/{image['Architecture']}, and the nodes need "
                f"{recipe.platform}: use a base image for that, and build with buildx"
            )
        return image

    def tag(self, image: Json, name: str) -> None:
        """Give a built image another tag on this machine, unless it already has that tag."""
        if {name, f"{name}:latest"}.isdisjoint(image.get("RepoTags") or ()):
            self.docker.tag(image["Id"], name)
            self._has_new_image = True

    def remove_stale_tags(self) -> None:
        """Remove former builds and the tags of killed commands, unless nothing has changed."""
        if self._has_new_image:
            tags.remove_stale_tags(self.docker, _now(), self._warn)
        for image_id in self._replaced_ids:
            self.docker.remove_if_dangling(image_id)

    def ship(self, service: str, image: Json, copies: PendingCopies | None) -> str:
        """Upload the layers that the manager lacks, and return the image's name in the swarm."""
        config = config_of(image)
        name = built_name(self._stack, service, image["Architecture"], digest_of(config))
        layers = layers_of(config)
        query = {"name": name}
        try:
            known_count = self._known_layers.count(layers)
            has_new_layers = known_count < len(layers)
            if has_new_layers:
                self._progress(
                    f"Shipping {service}: {len(layers) - known_count} of {len(layers)} layers"
                )
            if copies:
                query["only"] = "load"
            size, answer = self._upload(query, config, image, known_count)
        except (SwarmError, OSError) as error:
            raise PreconditionError(
                f"failed to ship the image of {service}, so nothing was deployed: {error}"
            ) from error
        sent = f"{len(layers) - known_count} of {len(layers)} layers, {_format_size(size)}"
        where = f"kept on {', '.join(answer['Nodes'])}" if answer["Nodes"] else "not copied yet"
        if copies and answer.get("NeedsCopies"):
            copies.add(service, name)
            where = "copies follow" if has_new_layers else ""
        details = filter(None, (sent if has_new_layers else "no new layer", where))
        self._progress(one_line(f"Shipped {service}: {', '.join(details)}"))
        warn_of_missing_copies(service, answer, self._warn)
        return name

    def _fetch_layers(
        self, image: Json, layers: Sequence[str], known_count: int, cleanup: contextlib.ExitStack
    ) -> list[IO[bytes]] | None:
        """Return the missing layers; or say why the whole image must be saved, and return None."""
        if not layers[known_count:]:
            return []
        # If all layers are needed, a push has no advantage over `docker save`, and compresses too.
        reason = "this stack has shipped none of its layers"
        if known_count:
            try:
                if not self.docker.is_save_faster(image, len(layers) - known_count):
                    files = fetch_layers(
                        self.docker.host, image["Id"], layers, known_count, cleanup, warn=self._warn
                    )
                    return [files[digest] for digest in dict.fromkeys(layers[known_count:])]
                reason = "much of it is new"
            except (SwarmError, OSError) as error:
                reason = str(error)
        self._progress(one_line(f"  reading the whole image with `docker save`: {reason}"))
        return None

    def _upload(
        self, query: Mapping[str, str], config: bytes, image: Json, known_count: int
    ) -> tuple[int, Json]:
        """Upload the image, and return the number of bytes sent and the manager's answer."""
        with (
            tempfile.TemporaryDirectory(prefix="swarmd-", dir=choose_large_temp_dir()) as folder,
            contextlib.ExitStack() as cleanup,
        ):
            file = Path(folder, "sent")
            saved = Path(folder, "saved")
            stream = None
            with report_progress(self._progress, "reading the image from your engine"):
                layers = self._fetch_layers(image, layers_of(config), known_count, cleanup)
                if layers is None:
                    stream = self._save(image, saved, cleanup)
            if stream:
                return self._send_stream(query, stream_archive(config, stream, known_count))
            with (
                file.open("wb") as target,
                report_progress(
                    self._progress,
                    lambda: f"compressing, {_format_size(file.stat().st_size)} so far",
                ),
            ):
                if layers is None:
                    write_archive(target, config, saved, known_count)
                else:
                    write_layers(target, config, layers)
            size = file.stat().st_size
            with (
                file.open("rb") as body,
                report_progress(self._progress, lambda: _describe_upload(body.tell(), size)),
            ):
                return size, self._post(query, body)

    def _save(
        self, image: Json, file: Path, cleanup: contextlib.ExitStack
    ) -> Iterator[bytes] | None:
        """Run `docker save`, and return its output if that can be uploaded as it arrives.

        Otherwise write the output to `file`, and return None.
        """
        chunks = cleanup.enter_context(contextlib.closing(self.docker.read_saved(image["Id"])))
        start = next(chunks, b"")
        whole = itertools.chain([start], chunks)
        if has_classic_store(image) and has_digest_names(start):
            return whole
        with file.open("wb") as target:
            target.writelines(whole)
        return None

    def _send_stream(self, query: Mapping[str, str], chunks: Iterator[bytes]) -> tuple[int, Json]:
        sent = 0
        size = None

        def count() -> Iterator[bytes]:
            nonlocal sent, size
            for chunk in chunks:
                yield chunk
                sent += len(chunk)
            size = sent

        with report_progress(self._progress, lambda: _describe_upload(sent, size)):
            answer = self._post(query, count())
        return sent, answer

    def _post(self, query: Mapping[str, str], body: object) -> Json:
        target = path("swarmd", "stacks", self._stack, "images")
        return dict(json.loads(self._client.call("POST", target, query, body=body).read()))


def _describe_upload(sent: int, size: int | None) -> str:
    if size is None:
        return f"sent {_format_size(sent)}"
    if sent < size:
        return f"sent {_format_size(sent)} of {_format_size(size)}"
    return f"sent {_format_size(size)}; the nodes are loading it"


def _format_size(count: int) -> str:
    return f"{count / 1e6:.1f} MB" if count >= 1e6 else f"{count / 1e3:.1f} kB"
