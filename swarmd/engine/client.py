"""Implements the interface `ports.Engine` with calls to the API of the local Docker Engine.

The agent repeats calls until the engine is in the desired state.  So errors that mean "already
done", such as removing a missing container, count as success here.

Leave a stream before its end with `contextlib.aclosing`; otherwise its connection lives until the
generator is collected.
"""

import asyncio
import contextlib
import re
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Iterator,
    Mapping,
    Sequence,
)
from pathlib import Path
from typing import Self
from urllib.parse import quote

import msgspec

from swarmd.engine import (
    _container_files,
    _host_gateway,
    _hosts_files,
    _image_holders,
    _installed,
    _layers,
    _removal,
    compose,
    observe,
    volumes,
)
from swarmd.engine._incomplete_images import IncompleteImages
from swarmd.engine._volume_holder import VolumeHolder
from swarmd.engine.archive import DIGEST
from swarmd.engine.calls import CALL_S, NO_QUERY, EngineCalls, Query
from swarmd.engine.content import containerd_dir, read_manifests
from swarmd.engine.log_settings import measure_logs, read_settings, sets_no_size
from swarmd.engine.streams import Lines, LogSplitter
from swarmd.engine.version import ApiVersion
from swarmd.errors import EngineError
from swarmd.lib.turns import TurnBudget
from swarmd.linux.storage.free_space import commit_deletions
from swarmd.linux.storage.pool import follow_link
from swarmd.model.names import short_image
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL
from swarmd.ports import (
    Container,
    EngineEvent,
    EngineInfo,
    EngineNetwork,
    LogChunk,
    Timestamp,
    Volume,
)
from swarmd.ports.compose import ComposeContainer, Writes
from swarmd.ports.engine import EngineImage, Exec, Program, Writer

#: From this version on, the content type of a log tells whether it is framed.
_LOG_CONTENT_TYPE_SINCE = ApiVersion(1, 42)
#: A log is parsed in slices of this size, and opening one counts as a slice.
_LOG_SLICE_BYTES = 8 * 1024
#: The bytes of all logs together that are parsed in one turn of the event loop.
_LOG_TURN_BYTES = 4 * _LOG_SLICE_BYTES
#: A pull reports its progress many times a second, but is silent while it verifies a large layer.
_PULL_SILENCE_S = 600.0
#: A stop lasts as long as the container's grace period.
_STOP_TIMEOUT_S = 3600.0
_LOADED = re.compile(rf"{DIGEST.pattern}|(?<=Loaded image: )[\w./:-]+")
#: The start of the progress line that reports the pulled digest.
_DIGEST_PREFIX = "Digest: "
_DISCARD_TIMEOUT_S = 5.0


class DockerEngine:
    """Implements `ports.Engine` over a unix socket.  `async with` opens and closes its session."""

    def __init__(self, socket_path: str, *, call_s: float = CALL_S) -> None:
        self._calls = EngineCalls(socket_path, call_s=call_s)
        self._socket_path = socket_path
        self._log_budget = TurnBudget(_LOG_TURN_BYTES)
        self._incomplete_images = IncompleteImages(self._calls)
        self._volume_holder = VolumeHolder(self, self._calls)

    async def __aenter__(self) -> Self:
        await self._calls.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._calls.close()

    async def api_version(self) -> ApiVersion:
        """Return the negotiated API version.  Raises EngineError if there is no common one."""
        return await self._calls.api_version()

    async def info(self) -> EngineInfo:
        """Return the engine's info.  Its `api_version` is the negotiated one."""
        version = await self.api_version()
        info = await self._calls.call("GET", "/info")
        parsed = observe.info(info, await self._calls.call("GET", "/version"), str(version))
        # The id of the default network tells one start of the engine from the next, because the
        # engine recreates that network at each start, unless containers keep running.
        bridge = await self.inspect_network("bridge")
        has_endless_logs = observe.logs_to_json(info) and await sets_no_size(self._socket_path)
        parsed = msgspec.structs.replace(
            parsed,
            start_id=observe.identifier(bridge) if bridge else "",
            has_endless_logs=has_endless_logs,
        )
        if observe.keeps_images_outside(info):
            return msgspec.structs.replace(parsed, containerd_dir=await containerd_dir())
        return parsed

    async def _inspect[T](self, path: str, read: Callable[[bytes], T]) -> T | None:
        """Fetch and parse the object at `path`.  Return None if the engine has none."""
        try:
            return read(await self._calls.call("GET", path))
        except EngineError as error:
            if error.status == 404:
                return None
            raise

    # -- containers

    async def list_containers(self, label: str) -> Sequence[str]:
        """Return the ids of the containers with this label, newest first."""
        query = {"all": "1", **_label_filter(label)}
        return observe.identifiers(await self._calls.call("GET", "/containers/json", query))

    async def list_names(self, without_label: str) -> Mapping[str, str]:
        """Map name to id for all containers without the label, newest first."""
        listed = await self._calls.call("GET", "/containers/json", {"all": "1"})
        return observe.ids_by_name(listed, without_label)

    async def list_members(self, networks: Sequence[str], without_label: str) -> Mapping[str, str]:
        """Map id to change marker for containers in any of the networks that lack the label."""
        query = {"all": "1", "filters": msgspec.json.encode({"network": networks}).decode()}
        listed = await self._calls.call("GET", "/containers/json", query)
        return observe.members(listed, without_label)

    async def inspect_container(self, reference: str) -> Container | None:
        """Inspect a container by id or name.  Return None if it does not exist."""
        return await self._inspect(f"/containers/{_quote(reference)}/json", observe.container)

    async def inspect_program(self, container_id: str) -> Program:
        """See `Engine.inspect_program`."""
        return observe.program(await self._calls.call("GET", f"/containers/{container_id}/json"))

    async def read_text(self, container_id: str, path: str) -> str:
        """See `Engine.read_text`."""
        return await _container_files.read_text(self._calls, container_id, path)

    async def create_container(
        self, name: str, body: bytes, on_warning: Callable[[str], None] | None = None
    ) -> str:
        """Create a container and return its id.

        Raises EngineError 409 if the name is taken, and 404 if the image is missing.
        """
        answer = await self._calls.call("POST", "/containers/create", {"name": name}, body=body)
        if on_warning:
            for warning in observe.list_warnings(answer):
                on_warning(warning)
        return observe.identifier(answer)

    async def start_container(self, container_id: str) -> None:
        """Start a container.  No error if it is already running."""
        await self._calls.call("POST", f"/containers/{_quote(container_id)}/start")

    async def kill_container(self, container_id: str, signal: str) -> None:
        """Send a container a signal.  No error if it is not running or does not exist."""
        with _ignoring_statuses(404, 409):
            path = f"/containers/{_quote(container_id)}/kill"
            await self._calls.call("POST", path, {"signal": signal} if signal else NO_QUERY)

    async def remove_container(self, container_id: str, *, keeps_volumes: bool = False) -> None:
        """See `Engine.remove_container`.  A removal that is already in progress is no error."""
        try:
            with _ignoring_statuses(404):
                path = f"/containers/{_quote(container_id)}"
                query = {"force": "1", "v": "0" if keeps_volumes else "1"}
                await self._calls.call("DELETE", path, query)
        except EngineError as error:
            if error.status != 409 or "already in progress" not in error.message:
                raise

    async def inherit_files(self, container_id: str, former_id: str) -> None:
        """See `Engine.inherit_files`."""
        await _layers.inherit_files(self._calls, container_id, former_id)

    async def find_inheritance_time(self, container_id: str) -> Timestamp:
        """See `Engine.find_inheritance_time`."""
        return await _layers.find_inheritance_time(self._calls, container_id)

    async def list_compose_containers(self, project: str) -> Sequence[ComposeContainer]:
        """Return all containers that Docker Compose has created for a project, sorted by name."""
        containers = [
            await self._inspect(f"/containers/{container_id}/json", compose.parse_container)
            for container_id in await self.list_containers(f"{COMPOSE_PROJECT_LABEL}={project}")
        ]
        return sorted(filter(None, containers), key=lambda container: container.name)

    async def inspect_writes(self, container: ComposeContainer) -> Writes:
        """See `Engine.inspect_writes`."""
        return await _installed.inspect_writes(self._calls, container)

    def export_directory(self, container_id: str, path: str) -> AsyncGenerator[bytes]:
        """See `Engine.export_directory`."""
        return _installed.export_directory(self._calls, container_id, path)

    async def find_image_of(self, container: ComposeContainer) -> EngineImage | None:
        """See `Engine.find_image_of`."""
        image = await self.inspect_image(container.image_id)
        return image or await _installed.find_same_image(self._calls, container)

    async def stop_container(self, container_id: str) -> None:
        """Stop a container, and wait for its end.  No error if it is stopped or does not exist."""
        with _ignoring_statuses(404):
            path = f"/containers/{_quote(container_id)}/stop"
            async with self._calls.stream("POST", path, NO_QUERY, silence_s=_STOP_TIMEOUT_S):
                return

    async def set_restart_policy(self, container_id: str, name: str, max_retries: int) -> None:
        """Change a container's restart policy.  No error if it does not exist."""
        policy = {"RestartPolicy": {"Name": name, "MaximumRetryCount": max_retries}}
        with _ignoring_statuses(404):
            path = f"/containers/{_quote(container_id)}/update"
            await self._calls.call("POST", path, body=msgspec.json.encode(policy))

    async def create_exec(self, container_id: str, body: bytes) -> str:
        """Create an exec instance in a running container, and return its id."""
        path = f"/containers/{_quote(container_id)}/exec"
        return observe.identifier(await self._calls.call("POST", path, body=body))

    async def start_exec(self, exec_id: str) -> None:
        """Start a command, and do not wait for its end.  No error if it was started before."""
        path = f"/exec/{_quote(exec_id)}/start"
        try:
            await self._calls.call("POST", path, body=b'{"Detach":true}')
        except EngineError as error:
            if "already run" not in error.message:
                raise

    async def inspect_exec(self, exec_id: str) -> Exec | None:
        """Inspect an exec instance.  Return None if the engine does not know it."""
        return await self._inspect(f"/exec/{_quote(exec_id)}/json", observe.execution)

    async def logs(
        self,
        container_id: str,
        *,
        follow: bool,
        tail: str,
        since: str,
        streams: tuple[bool, bool],
        details: bool = False,
    ) -> AsyncGenerator[LogChunk]:
        """Yield a container's log lines with their newlines, at most until the container ends."""
        path = f"/containers/{_quote(container_id)}"
        version = await self._calls.api_version()
        is_tty = version < _LOG_CONTENT_TYPE_SINCE and observe.is_tty(
            await self._calls.call("GET", path + "/json")
        )
        wants_stdout, wants_stderr = streams
        query = {
            "stdout": str(int(wants_stdout)),
            "stderr": str(int(wants_stderr)),
            "follow": str(int(follow)),
            "timestamps": "1",
        }
        if tail:
            query["tail"] = tail
        if since:
            query["since"] = since
        if details:
            query["details"] = "1"
        await self._log_budget.spend(_LOG_SLICE_BYTES)
        async with self._calls.stream(
            "GET", path + "/logs", query, buffer_bytes=_LOG_SLICE_BYTES
        ) as answer:
            if version >= _LOG_CONTENT_TYPE_SINCE:
                is_tty = answer.content_type == "application/vnd.docker.raw-stream"
            splitter = LogSplitter(is_tty=is_tty, has_details=details)
            async for chunk in answer.content.iter_chunked(_LOG_SLICE_BYTES):
                await self._log_budget.spend(len(chunk))
                for line in splitter.feed(chunk):
                    yield line
            for line in splitter.finish():
                yield line

    async def events(self) -> AsyncGenerator[EngineEvent]:
        """Yield the events of containers and volumes from the first `anext` on, until EngineError."""
        query = {"filters": '{"type":["container","volume"]}'}
        lines = Lines()
        async with self._calls.stream("GET", "/events", query) as answer:
            async for chunk in answer.content.iter_any():
                for line in lines.feed(chunk):
                    yield observe.event(line)
        self._calls.forget_version()
        raise EngineError(0, "the engine ended its event stream")

    # -- images, networks, volumes

    async def pull_image(
        self, reference: str, registry_auth: str, answered: Callable[[], None]
    ) -> str:
        """Pull an image and return its digest.  Raises EngineError with the registry's message."""
        try:
            return await self._pull(reference, registry_auth, answered)
        except asyncio.CancelledError:
            with contextlib.suppress(EngineError, TimeoutError):
                async with asyncio.timeout(_DISCARD_TIMEOUT_S):
                    await _removal.discard_partial_pulls(self._calls, self.info)
            raise

    async def _pull(self, reference: str, registry_auth: str, answered: Callable[[], None]) -> str:
        digest = ""
        headers = {"X-Registry-Auth": registry_auth} if registry_auth else {}
        lines = Lines()
        query = pull_query(reference)
        async with self._calls.stream(
            "POST", "/images/create", query, headers=headers, silence_s=_PULL_SILENCE_S
        ) as answer:
            async for chunk in answer.content.iter_any():
                for line in lines.feed(chunk):
                    answered()  # Progress begins once the registry has answered.
                    # The status 200 is already sent, so a failure shows only in the progress.
                    status, error = observe.pull_progress(line)
                    if error:
                        raise EngineError(500, error)
                    if status.startswith(_DIGEST_PREFIX):
                        digest = status.removeprefix(_DIGEST_PREFIX)
        return digest

    async def list_images(self) -> Sequence[str]:
        """Return the ids of all images."""
        return observe.identifiers(await self._calls.read_image_store("/images/json", {"all": "1"}))

    async def image_names(self, prefix: str) -> Sequence[str]:
        """Return all image tags that begin with `prefix`."""
        names = observe.image_names(await self._calls.read_image_store("/images/json"))
        return sorted(name for name in names if name.startswith(prefix))

    async def inspect_image(self, reference: str) -> EngineImage | None:
        """Inspect an image by name or id.  Return None if it does not exist."""
        image = await self._inspect(f"/images/{_quote(reference)}/json", observe.image)
        return await self._incomplete_images.complete(image) if image else None

    async def keep_image(self, reference: str) -> str:
        """See `Engine.keep_image`.  In the containerd store, BuildKit drops a tag's former image."""
        image = await self.inspect_image(reference)
        if image is None:
            return ""
        if not observe.has_containerd_store(await self._calls.call("GET", "/info")):
            return ""
        short_name, _, _ = short_image(reference).partition(":")
        _, _, hex_id = image.id.partition(":")
        repository = f"swarmd-kept/{short_name}"
        tag = hex_id[:12]
        query = {"repo": repository, "tag": tag}
        await self._calls.call("POST", f"/images/{_quote(image.id)}/tag", query)
        return f"{repository}:{tag}"

    async def hold_images(self, references: Collection[str]) -> None:
        """Protect exactly these images from prunes, each with a container that never runs."""
        await _image_holders.hold_images(self, self._calls, references)

    async def list_held_images(self) -> Collection[str]:
        """Return the references of the images that `hold_images` protects."""
        holders = await _image_holders.list_holders(self._calls)
        return set(holders.values())

    async def remove_image(self, image_id: str) -> bool:
        """Remove an image, but not its parents.  Return False if it is in use."""

        async def delete(name: str) -> None:
            await self._calls.call("DELETE", f"/images/{_quote(name)}", {"noprune": "1"})

        try:
            await _removal.remove_image(image_id, self.inspect_image, delete)
        except EngineError as error:
            if error.status == 409:
                return False
            raise
        with contextlib.suppress(EngineError):
            await asyncio.to_thread(commit_deletions, (await self.info()).image_dir)
        return True

    async def save_image(self, image_id: str) -> AsyncGenerator[bytes]:
        """Yield the archive of `docker save` in chunks."""
        path = f"/images/{_quote(image_id)}/get"
        async with self._calls.stream("GET", path, NO_QUERY, silence_s=_PULL_SILENCE_S) as answer:
            async for chunk in answer.content.iter_any():
                yield chunk

    async def image_manifests(self, digest: str) -> Sequence[bytes]:
        """Return the registry's index and manifests of a pulled image, as far as they are found."""
        return await read_manifests((await self.info()).root_dir, digest)

    async def load_image(self, archive: AsyncIterator[bytes]) -> str:
        """Add the image in an archive from `save_image`, and return its id or its tag."""
        answer = await self._calls.upload("/images/load", {"quiet": "1"}, archive)
        for line in answer.splitlines():
            _, error = observe.pull_progress(line)
            if error:
                raise EngineError(500, error)
            # The containerd store reports this error as progress.
            if b"Error unpacking image" in line:
                raise EngineError(500, line.decode(errors="replace"))
        if (loaded := _LOADED.search(answer.decode(errors="replace"))) is None:
            raise EngineError(500, "the engine found no image in the archive")
        return loaded[0]

    async def inspect_volume(self, name: str) -> Volume | None:
        """Inspect a volume.  Return None if it does not exist."""
        volume = await self._inspect(f"/volumes/{_quote(name)}", volumes.inspected)
        return volume and follow_link(volume)

    async def create_volume(self, name: str, labels: Mapping[str, str]) -> Volume:
        """Create a local volume, unless there is one of that name."""
        body = msgspec.json.encode({"Name": name, "Driver": "local", "Labels": labels})
        created = await self._calls.call("POST", "/volumes/create", body=body)
        return follow_link(volumes.inspected(created))

    async def remove_volume(self, name: str) -> None:
        """Remove a volume if it exists.  Raises EngineError 409 while a container has it."""
        async with self._volume_holder.releasing(name):
            with _ignoring_statuses(404):
                await self._calls.call("DELETE", f"/volumes/{_quote(name)}")

    async def hold_volumes(self, names: Collection[str]) -> None:
        """Protect exactly the plain ones of these volumes from prunes, with one running container."""
        await self._volume_holder.hold(names)

    async def list_volumes(self) -> Sequence[Volume]:
        """Return all volumes, with the containers that mount them."""
        listed = await self._calls.call("GET", "/volumes")
        containers = await self._calls.call("GET", "/containers/json", {"all": "1"})
        return [follow_link(volume) for volume in volumes.listed(listed, containers)]

    async def list_remote_volumes(self) -> Sequence[str]:
        """Return the names of the volumes that have a driver or options."""
        listed = volumes.listed(await self._calls.call("GET", "/volumes"), b"[]")
        return sorted(volume.name for volume in listed if not volume.is_plain)

    async def list_writers(
        self, cluster_id: str, *, with_stopped: bool = False
    ) -> Sequence[Writer]:
        """Return the containers that can write to volumes or folders, or () if all are tasks."""
        listed = await self._calls.call("GET", "/containers/json", {"all": "1"})
        writers = [
            writer
            for writer in volumes.parse_writers(listed, cluster_id)
            if writer.is_running
            or writer.task_id
            or (with_stopped and await self._starts_with_engine(writer.id))
        ]
        if all(writer.task_id for writer in writers):
            return ()
        return volumes.add_aliases(writers, await self._calls.call("GET", "/volumes"))

    async def _starts_with_engine(self, container_id: str) -> bool:
        path = f"/containers/{container_id}/json"
        return bool(await self._inspect(path, volumes.starts_with_engine))

    async def disk_usage(self) -> Mapping[str, int]:
        """See `Engine.disk_usage`."""
        has_containerd_store = observe.has_containerd_store(await self._calls.call("GET", "/info"))
        usage = await self._calls.read_image_store("/system/df")
        sizes = volumes.parse_disk_usage(usage, has_containerd_store=has_containerd_store)
        logs = await asyncio.to_thread(measure_logs, (await self.info()).root_dir)
        return {**sizes, "containers' logs": logs}

    async def volume_sizes(self) -> Mapping[str, int]:
        """Return each volume's size in bytes.  Before 23.0 the engine measures everything else too."""
        return volumes.sizes(await self._calls.call("GET", "/system/df", {"type": "volume"}))

    async def list_networks(self, label: str) -> Sequence[EngineNetwork]:
        """Return the engine's networks that have the label `key` or `key=value`."""
        return observe.networks(await self._calls.call("GET", "/networks", _label_filter(label)))

    async def inspect_network(self, reference: str) -> bytes | None:
        """Return the JSON of any engine network, by id or name, or None if it does not exist."""
        return await self._inspect(f"/networks/{_quote(reference)}", bytes)

    async def write_hosts_file(self, path: str, text: str, owner: tuple[int, int]) -> None:
        """See `Engine.write_hosts_file`."""
        await asyncio.to_thread(_hosts_files.write, Path(path), text, owner)

    async def list_hosts_files(self, folder: str) -> Sequence[str]:
        """See `Engine.list_hosts_files`."""
        return await asyncio.to_thread(_hosts_files.list_names, Path(folder))

    async def remove_hosts_file(self, path: str) -> None:
        """See `Engine.remove_hosts_file`."""
        await asyncio.to_thread(Path(path).unlink, missing_ok=True)

    async def list_host_gateways(self) -> Sequence[str]:
        """See `Engine.list_host_gateways`."""
        settings = await read_settings(self._socket_path)
        if settings and (configured := _host_gateway.list_configured(settings)):
            return configured
        return await self._inspect("/networks/bridge", _host_gateway.list_gateways) or ()

    async def create_network(self, body: bytes) -> str:
        """Create a network and return its id.

        Raises EngineError 409 if the name is taken, and 403 if the subnet overlaps.
        """
        return observe.identifier(await self._calls.call("POST", "/networks/create", body=body))

    async def remove_network(self, network_id: str) -> None:
        """Remove a network if it exists.  Raises EngineError 403 while it has containers."""
        with _ignoring_statuses(404):
            await self._calls.call("DELETE", f"/networks/{_quote(network_id)}")

    async def connect_network(self, network_id: str, body: bytes) -> None:
        """Attach a container, which the body names."""
        await self._calls.call("POST", f"/networks/{_quote(network_id)}/connect", body=body)

    async def disconnect_network(self, network_id: str, container_id: str) -> None:
        """Force a container out of a network.  No error if either does not exist."""
        body = msgspec.json.encode({"Container": container_id, "Force": True})
        with _ignoring_statuses(404):
            await self._calls.call("POST", f"/networks/{_quote(network_id)}/disconnect", body=body)


def pull_query(reference: str) -> Query:
    """Return the query that pulls an image.  A digest wins over a tag, which defaults to `latest`."""
    name, _, digest = reference.partition("@")
    # Only the last component can have a tag.  A colon before it belongs to the registry's port.
    folder, slash, last = name.rpartition("/")
    last, _, tag = last.partition(":")
    return {"fromImage": folder + slash + last, "tag": digest or tag or "latest"}


def _label_filter(label: str) -> Query:
    return {"filters": msgspec.json.encode({"label": [label]}).decode()}


@contextlib.contextmanager
def _ignoring_statuses(*statuses: int) -> Iterator[None]:
    """Ignore the engine's errors with these statuses, which mean that there is nothing to do."""
    try:
        yield
    except EngineError as error:
        if error.status not in statuses:
            raise


def _quote(reference: str) -> str:
    """Quote a name, id or image reference for use in a URL's path."""
    return quote(reference, safe="/:@")
