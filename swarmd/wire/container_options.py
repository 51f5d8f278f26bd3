"""Adds the `swarmd.*` container options to the engine's requests."""

from collections.abc import Collection, Iterator, Mapping

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.model.containers import task_api
from swarmd.model.containers.container_options import ContainerOptions, Hook
from swarmd.model.containers.docker_socket import INODE_LABEL, HeldSocket, is_docker_socket
from swarmd.model.containers.grants import allow_flags, missing_grants
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task
from swarmd.wire.container_body import CreateBody, HostConfig


def with_options(
    config: HostConfig, options: ContainerOptions, task: Task, granted: Collection[str]
) -> HostConfig:
    """Return the host config with the options.

    Raises InvalidArgumentError if an option needs an `--allow` of the daemon that `granted` lacks.
    """
    if missing := missing_grants(options, granted):
        raise InvalidArgumentError(
            f"this node does not allow the container: start its swarmd with {allow_flags(missing)}"
        )

    def choose_namespace(service: str, otherwise: str) -> str:
        return f"container:{_get_partner_container(task, service)}" if service else otherwise

    return msgspec.structs.replace(
        config,
        privileged=options.privileged,
        devices=tuple(
            {
                "PathOnHost": device.source,
                "PathInContainer": device.target,
                "CgroupPermissions": device.permissions,
            }
            for device in options.devices
            if device.target
        ),
        device_requests=tuple(_device_requests(options)),
        network_mode=choose_namespace(options.network_of, config.network_mode),
        volumes_from=tuple(
            _get_partner_container(task, source.service) + (":ro" if source.is_read_only else "")
            for source in options.volumes_from
        ),
        cpu_shares=options.cpu_shares,
        cpuset_cpus=options.cpuset,
        memory_swap=options.memory_swap or config.memory_swap,
        pid_mode=choose_namespace(options.pid_of, options.pid),
        ipc_mode=choose_namespace(options.ipc_of, options.ipc),
        shm_size=options.shm_size,
        runtime=options.runtime,
    )


def exec_request(hook: Hook) -> bytes:
    """Return the body of `POST /containers/{id}/exec`."""
    return msgspec.json.encode(
        {
            "Cmd": hook.command,
            "User": hook.user,
            "Privileged": hook.privileged,
            "WorkingDir": hook.working_dir,
            "Env": hook.environment,
        }
    )


def with_task_api(body: CreateBody, folder: str) -> CreateBody:
    """Mount the API socket in `folder`, and set the variable that names it unless it is set."""
    mount = {"Type": "bind", "Source": folder, "Target": task_api.FOLDER, "ReadOnly": True}
    config = msgspec.structs.replace(body.host_config, mounts=(*body.host_config.mounts, mount))
    is_set = any(variable.partition("=")[0] == task_api.HOST_VARIABLE for variable in body.env)
    added = () if is_set else (f"{task_api.HOST_VARIABLE}={task_api.HOST}",)
    return msgspec.structs.replace(body, host_config=config, env=(*body.env, *added))


def with_swarm_socket(body: CreateBody, spec: ServiceSpec, held: HeldSocket) -> CreateBody:
    """Mount swarmd's socket wherever the spec mounts Docker's."""
    sources = {mount.source for mount in spec.mounts if is_docker_socket(mount)}
    mounts = tuple(
        {**mount, "Source": held.path} if mount.get("Source") in sources else mount
        for mount in body.host_config.mounts
    )
    return msgspec.structs.replace(
        body,
        host_config=msgspec.structs.replace(body.host_config, mounts=mounts),
        labels={**body.labels, INODE_LABEL: str(held.inode)},
    )


def _device_requests(options: ContainerOptions) -> Iterator[Mapping[str, object]]:
    if options.gpus:
        yield {
            "Driver": options.gpu_driver,
            "Count": options.gpus.count,
            "DeviceIDs": options.gpus.ids,
            "Capabilities": [sorted({"gpu", *options.gpu_capabilities})],
        }
    if names := [device.source for device in options.devices if not device.target]:
        yield {"Driver": "cdi", "DeviceIDs": names}


def _get_partner_container(task: Task, service: str) -> str:
    for partner in task.partners:
        if partner.service == service:
            return partner.container
    raise InvalidArgumentError(f"the task was not paired with {service}")
