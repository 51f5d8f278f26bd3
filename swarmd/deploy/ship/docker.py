"""Runs the client's own `docker`, with its context, builder and logins."""

import contextlib
import functools
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from pathlib import Path

from swarmd.client.http import Client, Json, filters
from swarmd.deploy.ship.platforms import architecture_of
from swarmd.deploy.ship.recipes import Recipe
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.printable import one_line

_STDERR = 2
_CHUNK_BYTES = 256 << 10
_SOCKET_TIMEOUT_S = 10.0
#: Pushing a byte takes this many times as long as reading it from `docker save`.
_PUSH_COST = 3
#: These three patterns match the output of the classic builder, which runs without buildx.
_STEP = re.compile(r"Step \d+/\d+ : ")
_CACHED = " ---> Using cache"
_NOISE = re.compile(r" ---> |Removing intermediate container |Successfully (built|tagged) ")


class Docker:
    """The client's `docker` command and its engine.

    The constructor raises PreconditionError if there is no `docker`, or no engine behind it.

    Attributes:
        host: the engine's address, such as `unix:///var/run/docker.sock`; empty if it is unknown.
    """

    def __init__(self) -> None:
        if shutil.which("docker") is None:
            raise PreconditionError(
                "a build needs the docker command on this machine: install Docker"
            )
        with contextlib.ExitStack() as running:
            is_buildkit_off = os.environ.get("DOCKER_BUILDKIT", "").lower() in ("0", "false")
            probe = None if is_buildkit_off else running.enter_context(_start_buildx_probe())
            self.host = _find_host()
            self._call_engine(
                lambda engine: engine.call("GET", "/_ping").read(), lambda: self.architecture
            )
        self._has_buildx = probe is not None and probe.returncode == 0

    def _call_engine[T](self, by_socket: Callable[[Client], T], by_command: Callable[[], T]) -> T:
        """Ask a local engine directly, which is much faster than starting `docker`.

        If that fails, ask `docker`, which reaches every engine and explains a failure.
        """
        if self.host.startswith("unix://"):
            with contextlib.suppress(SwarmError, OSError):
                return by_socket(Client(self.host, _SOCKET_TIMEOUT_S))
        return by_command()

    def seems_native(self, architecture: str) -> bool:
        """Return whether the engine has this architecture.

        A local one is assumed to match this machine.
        """
        is_local = self.host.startswith("unix://")
        if is_local and architecture == architecture_of(f"linux/{platform.machine()}"):
            return True
        return architecture == self.architecture

    @functools.cached_property
    def architecture(self) -> str:
        """The engine's architecture, as Go names it.

        It is slow to fetch, because the engine runs other programs to report their versions too.
        """
        return self._call_engine(
            lambda engine: str(engine.get("/version")["Arch"]),
            lambda: _run_checked("version", "--format={{.Server.Arch}}").strip(),
        )

    def _inspect(self, tag: str) -> Json:
        return self._call_engine(
            lambda engine: engine.get(f"/images/{tag}/json"),
            lambda: dict(json.loads(_run_checked("image", "inspect", tag))[0]),
        )

    def check(self, recipe: Recipe) -> None:
        """Raises ComposeError if the build cannot even start."""
        check_sources(recipe)
        if recipe.of_buildx and not self._has_buildx:
            raise recipe.at.refusal(
                f"{recipe.of_buildx[0]} needs buildx: install that plugin of docker"
            )

    def build(self, recipe: Recipe, tag: str, *, is_quiet: bool) -> Json | None:
        """Build an image, and return its `docker image inspect`, or None if the build fails.

        The builder prints to standard error.
        """
        verb = ("buildx", "build", "--load") if self._has_buildx else ("build", "--force-rm")
        quiet = ("--quiet",) if is_quiet else ()
        output = _STDERR if self._has_buildx else subprocess.PIPE
        with subprocess.Popen(
            ["docker", *verb, *quiet, f"--tag={tag}", *recipe.flags, "--", recipe.context],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL if is_quiet else output,
            env={**os.environ, **recipe.variables},
        ) as builder:
            assert builder.stdin is not None
            with contextlib.suppress(BrokenPipeError), builder.stdin:  # the exit status reports it
                builder.stdin.write(recipe.dockerfile.encode())
            if builder.stdout:
                # A carriage return ends a line too, so that progress bars move.
                lines = io.TextIOWrapper(builder.stdout, errors="replace", newline="")
                for line in _skip_cached_steps(lines):
                    sys.stderr.write(line)
                    sys.stderr.flush()
        return None if builder.returncode else self._inspect(tag)

    def tag(self, image_id: str, name: str) -> None:
        """Give an image another name."""
        self._call_engine(
            lambda engine: engine.post(f"/images/{image_id}/tag", query={"repo": name}),
            lambda: _run_checked("tag", "--", image_id, name),
        )

    def is_save_faster(self, image: Json, missing: int) -> bool:
        """Whether `docker save` yields the image's top `missing` layers sooner than a push would.

        Only the classic store compresses during a push, and only a local engine can push.
        """
        if not (self.host.startswith("unix://") and has_classic_store(image)):
            return False
        history = Client(self.host, _SOCKET_TIMEOUT_S).list(f"/images/{image['Id']}/history")
        size = _estimate_top_bytes(history, len(image["RootFS"]["Layers"]), missing)
        return bool(size * _PUSH_COST > image["Size"])

    def list_tags(self, pattern: str) -> list[str]:
        """Return the names that match a pattern.  Some engines add the other names of their images."""
        query = filters({"reference": [pattern]})
        template = "--format={{.Repository}}:{{.Tag}}"
        return self._call_engine(
            lambda engine: [
                name
                for image in engine.list("/images/json", query)
                for name in image["RepoTags"] or ()
            ],
            lambda: _run_checked("image", "ls", template, f"--filter=reference={pattern}").split(),
        )

    def remove_tag(self, name: str) -> None:
        """Remove a name of an image, if the engine has it.  Raises PreconditionError."""
        try:
            self._remove_without_parents(name)
        except PreconditionError:
            if name in self.list_tags(name):
                raise

    def find_id(self, name: str) -> str:
        """Return the id of the image with this name, or an empty string if the engine reports none."""
        with contextlib.suppress(SwarmError, OSError):
            return str(self._inspect(name)["Id"])
        return ""

    def remove_if_dangling(self, image_id: str) -> None:
        """Remove an image and the layers that only it has, unless it has a name or a container."""
        with contextlib.suppress(SwarmError, OSError):
            image = self._inspect(image_id)
            if image.get("RepoTags"):
                return
            if has_classic_store(image):
                self._call_engine(
                    lambda engine: engine.delete(f"/images/{image_id}"),
                    lambda: _run_checked("image", "rm", "--", image_id),
                )
            else:
                self._remove_with_unshared_steps(image)

    def _remove_with_unshared_steps(self, image: Json) -> None:
        """Remove an image, and the images of its build's steps unless another build has them too.

        The containerd store would remove the shared ones as well.  They are the cache of the
        builder without buildx, whose next build would then repeat every step.
        """
        self._remove_without_parents(image["Id"])
        if not image.get("Parent"):
            return
        child_counts = Counter(self._list_parents())
        while (parent := image.get("Parent")) and not child_counts[parent]:
            image = self._inspect(parent)
            if image.get("RepoTags"):
                return
            self._remove_without_parents(parent)
            child_counts[image.get("Parent", "")] -= 1

    def _list_parents(self) -> list[str]:
        """Return the id of each image's parent."""

        def by_command() -> list[str]:
            ids = set(_run_checked("image", "ls", "--all", "--quiet").split())
            images = json.loads(_run_checked("image", "inspect", *ids))
            return [image.get("Parent", "") for image in images]

        return self._call_engine(
            lambda engine: [
                image["ParentId"] for image in engine.list("/images/json", {"all": "1"})
            ],
            by_command,
        )

    def _remove_without_parents(self, reference: str) -> None:
        self._call_engine(
            lambda engine: engine.delete(f"/images/{reference}", {"noprune": "1"}),
            lambda: _run_checked("image", "rm", "--no-prune", "--", reference),
        )

    def save(self, image_id: str, file: Path) -> None:
        """Write the image's archive."""
        with file.open("wb") as target:
            target.writelines(self.read_saved(image_id))

    def read_saved(self, image_id: str) -> Generator[bytes]:
        """Yield the image's archive in chunks.  Raises PreconditionError."""
        # The classic store is silent until it has written the whole archive.
        try:
            yield from self._call_engine(
                lambda _: Client(self.host).call("GET", f"/images/{image_id}/get").chunks(),
                lambda: _run_save(image_id),
            )
        except (UnavailableError, OSError) as error:
            raise _make_error("save", str(error)) from error


def has_classic_store(image: Json) -> bool:
    """Return whether the engine that inspected this image has the classic image store."""
    return bool((image.get("GraphDriver") or {}).get("Data"))


def _run_save(image_id: str) -> Iterator[bytes]:
    """Yield the output of `docker save`.  It is piped because Ubuntu's snap has a /tmp of its own."""
    argv = ["docker", "save", image_id]
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdout=pipe, stderr=pipe) as saving:
        assert saving.stdout is not None
        while chunk := saving.stdout.read(_CHUNK_BYTES):
            yield chunk
        _, errors = saving.communicate()
    if saving.returncode:
        raise _make_error("save", errors.decode(errors="replace"))


def _estimate_top_bytes(history: Sequence[Json], layer_count: int, top_count: int) -> int:
    """Return a lower bound for the size of the top layers.

    The size is not exact, because an image's history does not say which empty steps are layers.
    """
    sizes = [step["Size"] for step in history if step["Size"] or "WORKDIR " in step["CreatedBy"]]
    if len(sizes) != layer_count:
        sizes = list(filter(None, sizes))
    # The history lists the top layer first.  Assume that the empty layers are all at the top.
    empty_count = layer_count - len(sizes)
    return sum(sizes[: max(0, top_count - empty_count)])


def _skip_cached_steps(lines: Iterable[str]) -> Iterator[str]:
    """Yield the classic builder's output without image ids, and without the steps that were cached."""
    pending_step = ""
    for line in lines:
        if pending_step and not line.startswith(_CACHED):
            yield pending_step
        pending_step = line if _STEP.match(line) else ""
        if not (pending_step or _NOISE.match(line)):
            yield line
    yield pending_step


def check_sources(recipe: Recipe) -> None:
    """Raises ComposeError if the context or the Dockerfile is missing.  It needs no `docker`."""
    if recipe.is_remote:
        return
    if not os.path.isdir(recipe.context):  # noqa: PTH112 - Path's raises for a closed folder
        raise recipe.at.refusal(f"the context {recipe.context} is no folder: correct the path")
    default_files = [f"{recipe.context}/{name}" for name in ("Dockerfile", "dockerfile")]
    files = [recipe.file] if recipe.file else default_files
    if not (recipe.dockerfile or any(map(os.path.exists, files))):
        raise recipe.at.refusal(f"there is no {files[0]}: name the file with `dockerfile`")


def _find_host() -> str:
    if (host := os.environ.get("DOCKER_HOST")) and not os.environ.get("DOCKER_CONTEXT"):
        return host
    result = _run("context", "inspect", "--format={{.Endpoints.docker.Host}}")
    return "" if result.returncode else result.stdout.strip()


def _start_buildx_probe() -> subprocess.Popen[bytes]:
    null = subprocess.DEVNULL
    return subprocess.Popen(["docker", "buildx", "version"], stdin=null, stdout=null, stderr=null)


def _run(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["docker", *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )


def _run_checked(*arguments: str) -> str:
    result = _run(*arguments)
    if result.returncode:
        raise _make_error(arguments[0], result.stderr)
    return result.stdout


def _make_error(verb: str, errors: str) -> PreconditionError:
    return PreconditionError(
        f"`docker {verb}` failed on this machine, which builds the images: {one_line(errors.strip())}"
    )
