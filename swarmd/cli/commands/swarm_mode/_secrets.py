"""Reads the data of Docker's secrets for the move to swarmd, since Docker's API never shows it.

A temporary service on a manager, the *reader*, mounts the secrets.  Its image is empty, and it runs
the host's own `sleep`, so nothing is pulled.  The data goes from the engine's memory through ssh
into this process's memory.
"""

import io
import tarfile
from collections.abc import Iterator, Mapping, Sequence

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.swarm_mode import _scripts
from swarmd.cli.commands.swarm_mode._engines import connect_engine, read_answers
from swarmd.cli.commands.swarm_mode._record import FormerNode, Record
from swarmd.cli.commands.swarm_mode._site import set_availability, wait
from swarmd.cli.commands.swarm_mode._slots import Lists
from swarmd.client.http import ApiError, Client, Json, filters, path
from swarmd.client.polling import retry
from swarmd.errors import PreconditionError, ProgramError

READER = "swarmd-secret-reader"
#: The reader ends by itself, even if nobody removes it.
_READER_LIFE_S = 300
_LINKS = ("bin", "lib", "lib64")


def check_templates(lists: Lists) -> Iterator[str]:
    """Yield a refusal for each templated secret that no running task has rendered."""
    for secret in lists["secrets"]:
        if secret["Spec"].get("Templating") and not _list_users(lists, secret["ID"]):
            name = secret["Spec"]["Name"]
            yield (
                f"Secret {name} is a template, which only a task that uses it can show: start such a "
                "service, or remove the secret."
            )


def _list_users(lists: Lists, secret_id: str) -> list[Json]:
    """Return the running tasks that mount the secret."""
    return [
        task
        for task in lists["tasks"]
        if task["Status"]["State"] == "running" and task["DesiredState"] == "running"
        for reference in (task["Spec"].get("ContainerSpec") or {}).get("Secrets") or ()
        if reference["SecretID"] == secret_id
    ]


def read_secrets(record: Record, lists: Lists) -> dict[str, str]:
    """Return the data of each secret in base64, by its id.  Raises SwarmError."""
    nodes = {node.id: node for node in record.nodes}
    plain_secrets = [secret for secret in lists["secrets"] if not secret["Spec"].get("Templating")]
    data = _read_by_task(record, plain_secrets) if plain_secrets else {}
    for secret in lists["secrets"]:
        if secret["ID"] in data:
            continue
        renderings = {
            _read_files(nodes[task["NodeID"]], task, [secret["ID"]])[secret["ID"]]
            for task in _list_users(lists, secret["ID"])
        }
        if len(renderings) != 1:
            raise PreconditionError(
                f"the template of secret {secret['Spec']['Name']} gives its tasks different data, and "
                "only one can arrive: make it a config, or give each task a secret of its own"
            )
        data[secret["ID"]] = renderings.pop()
    return data


def _read_files(node: FormerNode, task: Json, secret_ids: Sequence[str]) -> dict[str, str]:
    container_id = task["Status"]["ContainerStatus"]["ContainerID"]
    script = _scripts.read_secrets(node.engine_root, container_id, secret_ids)
    try:
        answers = read_answers(remote.run(node.login, "exec sh", script.encode()))
    except ProgramError:  # Its text quotes the last lines of the output, which may be secret.
        raise ProgramError(
            f"the secrets of task {task['ID']} cannot be read on {node.login}: it may have ended"
        ) from None
    return {secret_id: answers[secret_id] for secret_id in secret_ids}


def choose_reader_node(record: Record) -> FormerNode:
    """Choose the node for the reader: a manager, preferably an active one.

    A worker is never chosen, because it must not get the secrets of other nodes' tasks.
    """
    return max(record.managers, key=lambda node: node.availability == "active")


def _read_by_task(record: Record, secrets: Sequence[Json]) -> dict[str, str]:
    node = choose_reader_node(record)
    engine = connect_engine(node.login)
    tasks: list[Json] = []

    def describe_trouble() -> str:
        tasks[:] = engine.list("/tasks", filters({"service": [READER]}))
        status = tasks[0]["Status"] if tasks else {"State": "new"}
        if status["State"] in ("failed", "rejected", "complete"):
            raise PreconditionError(
                f"the task that reads the secrets has ended: {status.get('Err') or status['State']}"
            )
        return (
            "" if status["State"] == "running" else f"{READER} has not started on {node.hostname}"
        )

    try:
        if node.availability != "active":
            set_availability(engine, node.id, "active")
        engine.call(
            "POST", "/images/create", {"fromSrc": "-", "repo": READER}, body=_pack_image()
        ).read()
        image_id = engine.get(path("images", READER, "json"))["Id"]
        engine.post("/services/create", _build_reader(image_id, node, secrets))
        wait(describe_trouble)
        return _read_files(node, tasks[0], [secret["ID"] for secret in secrets])
    finally:
        remove_reader(record)


def remove_reader(record: Record) -> None:
    """Remove the service and its image, if they are there.  Raises SwarmError."""
    node = choose_reader_node(record)
    engine = connect_engine(node.login)
    retry(lambda: _delete(engine, path("services", READER)))
    if node.availability != "active":
        set_availability(engine, node.id, node.availability)
    reader_query = {"all": "1", **filters({"label": [f"com.docker.swarm.service.name={READER}"]})}
    wait(lambda: f"{READER} has not ended" if engine.list("/containers/json", reader_query) else "")
    _delete(engine, path("images", READER))


def _delete(engine: Client, api_path: str) -> None:
    try:
        engine.delete(api_path)
    except ApiError as error:
        if not error.is_not_found:
            raise


def _pack_image() -> Iterator[bytes]:
    """Pack the reader's image: only the links by which programs in /usr find their libraries."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name in _LINKS:
            link = tarfile.TarInfo(name)
            link.type = tarfile.SYMTYPE
            link.linkname = f"usr/{name}"
            archive.addfile(link)
    return iter([packed.getvalue()])


def _build_reader(image_id: str, node: FormerNode, secrets: Sequence[Mapping[str, Json]]) -> Json:
    references = [
        {
            "SecretID": secret["ID"],
            "SecretName": secret["Spec"]["Name"],
            "File": {"Name": secret["ID"], "UID": "0", "GID": "0", "Mode": 0o400},
        }
        for secret in secrets
    ]
    container = {
        "Image": image_id,
        "Command": ["/usr/bin/sleep", str(_READER_LIFE_S)],
        "User": "65534:65534",
        "StopSignal": "SIGKILL",
        "Mounts": [{"Type": "bind", "Source": "/usr", "Target": "/usr", "ReadOnly": True}],
        "Secrets": references,
    }
    template = {
        "ContainerSpec": container,
        "RestartPolicy": {"Condition": "none"},
        "Placement": {"Constraints": [f"node.id=={node.id}"]},
        "LogDriver": {"Name": "none"},
    }
    return {"Name": READER, "TaskTemplate": template}
