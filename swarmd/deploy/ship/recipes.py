"""Turns the `build` of a service into the arguments of `docker build`.  Pure."""

import csv
import io
import posixpath
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, cast

from swarmd.compose import Loaded
from swarmd.compose.format import shapes
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.paths import absolute, is_remote
from swarmd.deploy.ship.platforms import chosen

_SECRET = shapes.fields({"source": shapes.text, "target": shapes.text})


def _secret(value: Json, at: Place) -> Json:
    return {"source": str(value)} if isinstance(value, str) else _SECRET(value, at)


_KEYS: Mapping[str, shapes.Shape] = {
    "context": shapes.text,
    "dockerfile": shapes.text,
    "dockerfile_inline": shapes.text,
    "args": shapes.environment,
    "target": shapes.text,
    "labels": shapes.pairs,
    "network": shapes.text,
    "extra_hosts": shapes.hosts,
    "shm_size": shapes.size,
    "no_cache": shapes.boolean,
    "pull": shapes.boolean,
    "cache_from": shapes.texts,
    "cache_to": shapes.texts,
    "additional_contexts": shapes.pairs,
    "secrets": shapes.each(_secret),
    "ssh": shapes.pairs,
    "platforms": shapes.texts,
}
_FLAGS = {
    "target": "--target",
    "network": "--network",
    "shm_size": "--shm-size",
    "extra_hosts": "--add-host",
    "cache_from": "--cache-from",
    "cache_to": "--cache-to",
}
#: The build keys that swarmd does not support, each with the values that have no effect.
_NO_OP_VALUES: Mapping[str, tuple[Json, ...]] = {
    "entitlements": ([],),
    "isolation": ("", "default"),
    "privileged": (False, "false"),
    "provenance": (False, "false", ""),
    "sbom": (False, "false", ""),
    "tags": ([],),
    "ulimits": ({},),
}
_BUILDX_KEYS = ("additional_contexts", "cache_to", "secrets", "ssh")


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipe:
    """How one service's image is built."""

    service: str
    at: Place
    platform: str
    #: an absolute path, or a URL
    context: str
    flags: tuple[str, ...] = field(repr=False)
    #: The text of an inline Dockerfile, which goes to standard input, or else empty.
    dockerfile: str
    #: The Dockerfile's path.  It is "-" for an inline Dockerfile, and empty for the builder's
    #: default.
    file: str
    #: The environment variables that pass the values of secrets to `docker`.
    variables: Mapping[str, str] = field(repr=False)
    #: The names of the stack's secrets that the build reads.
    secrets: tuple[str, ...]
    #: The keys of the build that need buildx.
    of_buildx: tuple[str, ...]

    @property
    def is_remote(self) -> bool:
        """Whether the builder fetches the context itself."""
        return is_remote(self.context)


def recipes(loaded: Loaded, folder: str, nodes: dict[str, list[str]]) -> list[Recipe]:
    """Return a recipe for each service that has `build`.  Raises ComposeError.

    `nodes` is the result of `node_platforms`.
    """
    services = cast("Mapping[str, Mapping[str, Json]]", loaded.written["services"])
    return [
        _RecipeReader(loaded, folder, name, service).recipe(nodes)
        for name, service in services.items()
        if "build" in service
    ]


class _RecipeReader:
    """Reads the `build` of one service."""

    def __init__(self, loaded: Loaded, folder: str, name: str, service: Mapping[str, Json]) -> None:
        self._loaded = loaded
        self._folder = folder
        self._name = name
        self._service = service
        self._at = at = loaded.place("services", name, "build")
        written = shapes.mapped(service["build"], at, "must be a string or mapping")
        given = {
            key: value for key, value in written.items() if value not in _NO_OP_VALUES.get(key, ())
        }
        for key in given:
            if key not in _KEYS and not key.startswith("x-"):
                raise loaded.place("services", name, "build", key).refusal(
                    "swarmd does not build with this key: remove it, or build and push the image "
                    "yourself"
                )
        parsed = cast("dict[str, Any]", shapes.fields(_KEYS)(given, at))
        # Compose's dialect keeps zeros, such as `no_cache: false`.
        self._build = {key: value for key, value in parsed.items() if value}
        self._variables: dict[str, str] = {}

    def recipe(self, nodes: dict[str, list[str]]) -> Recipe:
        build = self._build
        try:
            platform = chosen(self._read_platform(), nodes)
            context = self._resolve_path(build.get("context", "."))
            file = self._resolve_dockerfile(context)
            flags = (
                f"--platform={platform}",
                *([f"--file={file}"] if file else ()),
                *self._list_flags(),
                *self._list_input_flags(),
            )
        except ValueError as error:
            raise self._at.refusal(str(error)) from error
        return Recipe(
            service=self._name,
            at=self._at,
            platform=platform,
            context=context,
            flags=flags,
            dockerfile=build.get("dockerfile_inline", ""),
            file=file,
            variables=self._variables,
            secrets=tuple(secret["source"] for secret in build.get("secrets", ())),
            of_buildx=tuple(key for key in _BUILDX_KEYS if key in build),
        )

    def _read_platform(self) -> str:
        build_platforms = self._build.get("platforms", [])
        if service_platform := self._service.get("platform"):
            return str(service_platform)
        if len(build_platforms) > 1:
            raise ValueError(
                "a built image has one platform: choose it with the service's `platform`"
            )
        return str(build_platforms[0]) if build_platforms else ""

    def _resolve_path(self, text: str) -> str:
        if is_remote(text):
            return text
        return absolute(text, folder=self._folder, environment=self._loaded.environment)

    def _resolve_dockerfile(self, context: str) -> str:
        name: str = self._build.get("dockerfile", "")
        if "dockerfile_inline" in self._build:
            if name:
                raise ValueError("it has dockerfile and dockerfile_inline: remove one")
            return "-"
        return posixpath.join(context, name) if name and not is_remote(context) else name

    def _list_flags(self) -> Iterator[str]:
        build = self._build
        for key, flag in _FLAGS.items():
            values = build.get(key, [])
            items = values if isinstance(values, list) else [values]
            yield from (f"{flag}={item}" for item in items)
        yield from (f"--{key.replace('_', '-')}" for key in ("no_cache", "pull") if key in build)
        yield from (f"--label={name}={text}" for name, text in build.get("labels", {}).items())
        for name, given in build.get("args", {}).items():
            text = self._loaded.environment.get(name) if given is None else given
            if text is not None:
                yield f"--build-arg={name}={text}"

    def _list_input_flags(self) -> Iterator[str]:
        """Yield the flags for what the build reads besides its context."""
        for name, place in self._build.get("additional_contexts", {}).items():
            if place.startswith("service:"):
                raise ValueError(
                    f"the context {name} is another service's image: make it a stage of the Dockerfile"
                )
            yield f"--build-context={name}={self._resolve_path(place)}"
        for name, key in self._build.get("ssh", {}).items():
            yield f"--ssh={name}={self._resolve_path(key)}" if key else f"--ssh={name}"
        for reference in self._build.get("secrets", ()):
            line = io.StringIO()
            name = reference.get("source", "")
            fields = [f"id={reference.get('target', name)}", self._make_secret_source(name)]
            csv.writer(line, lineterminator="").writerow(fields)
            yield f"--secret={line.getvalue()}"

    def _make_secret_source(self, name: str) -> str:
        secret = cast("Mapping[str, str]", self._loaded.written["secrets"].get(name, {}))
        if "file" in secret:
            return f"src={secret['file']}"
        if (value := self._loaded.environment.get(secret.get("environment", ""))) is None:
            raise ValueError(f"the secret {name} needs a `file`, or an `environment` that is set")
        variable = f"SWARMD_BUILD_SECRET_{len(self._variables)}"
        self._variables[variable] = value
        return f"env={variable}"
