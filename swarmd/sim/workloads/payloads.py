"""Clients that create, change and remove secrets and configs, and their invariants.

The data of each secret begins with `MARK`, so that a check can find it wherever it is stored.
"""

import base64
import json
from random import Random

from swarmd.errors import NotFoundError, SwarmError
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.payload import Payload, Secret, unseal
from swarmd.model.spec import ContainerSpec
from swarmd.ports import Container
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.wishes import Wishes
from swarmd.sim.world import Machine, World
from swarmd.store.entry import Kind
from swarmd.store.find import find_newest
from swarmd.store.view import View
from swarmd.wire.payload_files import payload_files

#: The kind of each object, by its name.
PAYLOADS = {"site": "config", "pw": "secret"}
MARK = b"top-secret-"
#: Stands for data that the swarm has made, which no client knows.
_GENERATED = b"generated"
#: This instance is used only to decrypt secrets.
_CRYPTO = SimCrypto(bytes)


class PayloadClients:
    """Clients that create, change and remove secrets and configs."""

    def __init__(self, world: World, client: Client, wishes: Wishes) -> None:
        self._client = client
        self._wishes = wishes
        self._chance = Random(f"payloads {world.seed}")
        self._number = 0
        #: The fields that the secret's requests add to their body, in the runs that generate it.
        self._generator = {"Generator": "password:32"} if world.seed % 5 == 4 else {}

    async def once(self, name: str) -> None:
        """Create, update or remove a secret or config.  Raises SwarmError or UnansweredError."""
        kind = PAYLOADS[name]
        wishes = self._wishes.payloads
        before = wishes.get(name, b"")
        wishes[name] = None
        try:
            try:
                found = await self._client.read(f"{kind}_inspect", name)
            except NotFoundError:
                wishes[name] = await self._write(f"{kind}_create", name, "") or _GENERATED
                return
            if self._chance.random() < 0.1:
                force = {"force": "1"} if self._generator else {}
                await self._client.write(f"{kind}_remove", "DELETE", name, **force)
                wishes[name] = b""
                return
            version = str(found.version["Index"])
            data = await self._write(f"{kind}_update", name, found.id, version=version)
            wishes[name] = data or before
        except SwarmError:
            wishes[name] = before
            raise

    async def _write(self, handler: str, name: str, reference: str, **query: str) -> bytes:
        """Send new data and return it, or declare the secret again and return nothing."""
        self._number += 1
        data = (MARK if PAYLOADS[name] == "secret" else b"") + str(self._number).encode()
        body: dict[str, object] = {"Name": name, "Labels": {}}
        if self._generator and PAYLOADS[name] == "secret":
            body |= {**self._generator, "Labels": {"request": str(self._number)}}
            data = data if reference and self._chance.random() < 0.3 else b""
        body["Data"] = base64.b64encode(data).decode()
        await self._client.write(handler, "POST", reference, json.dumps(body).encode(), **query)
        return data

    async def references(self, names: tuple[str, ...]) -> dict[str, list[dict[str, object]]]:
        """The references to these secrets and configs for a service's spec, with their current ids."""
        found: dict[str, list[dict[str, object]]] = {"Secrets": [], "Configs": []}
        for name in names:
            kind = PAYLOADS[name].capitalize()
            identity = (await self._client.read(f"{PAYLOADS[name]}_inspect", name)).id
            file = {"Name": name, "UID": "0", "GID": "0", "Mode": 0o444}
            found[f"{kind}s"].append({f"{kind}ID": identity, f"{kind}Name": name, "File": file})
        return found


def differs(view: View, wishes: Wishes) -> str:
    """Describe the first secret or config that is not as it was acknowledged, or return ""."""
    for name, data in wishes.payloads.items():
        newest = _newest(view, name)
        actual = b"" if newest is None else data_of(newest)
        if isinstance(newest, Secret) and newest.is_generated:
            actual = _GENERATED
        if data is not None and actual != data:
            return f"{PAYLOADS[name]} {name} was acknowledged as {data!r} and is {actual!r}"
    return ""


def names_newest(view: View, container: ContainerSpec) -> tuple[str, ...]:
    """The names of a spec's secrets and configs of which it has the newest data."""
    ids = {
        *(secret.secret_id for secret in container.secrets),
        *(config.config_id for config in container.configs),
    }
    return tuple(name for name in PAYLOADS if (found := _newest(view, name)) and found.id in ids)


def _newest(view: View, name: str) -> Payload | None:
    return find_newest(view, Kind(PAYLOADS[name]), name)


def data_of(payload: Payload) -> bytes:
    """The plaintext of a secret or config, as a container should read it."""
    return unseal(_CRYPTO, payload) if isinstance(payload, Secret) else payload.data


class PayloadChecks:
    """The invariants of secrets and configs, checked whenever a container starts."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: The data of each revision by its id, including removed revisions.
        self._data: dict[str, bytes] = {}

    def learn(self, view: View) -> None:
        """Remember the data of the secrets and configs in a new view."""
        for secret in view.secrets().values():
            if secret.key and secret.id not in self._data:
                self._data[secret.id] = data_of(secret)
                if secret.is_generated and secret.revision > 1:
                    self._world.violate(f"secret {secret.spec.name} was generated again")
        for config in view.configs().values():
            self._data[config.id] = config.data

    def started(self, machine: Machine, container: Container, view: View) -> None:
        """Check that the task has the data its spec names, and that only Raft's files hold secrets."""
        self._check_task_files(machine, container, view)
        for name, content in machine.host.disk.files.items():
            if not name.startswith("raft/") and MARK in content.seen:
                self._world.violate(f"{machine.name} has a secret's data on its disk, in {name}")

    def _check_task_files(self, machine: Machine, container: Container, view: View) -> None:
        task = view.task(container.labels.get(TASK_ID_LABEL, ""))
        spec = view.spec_of(task).task_template.container_spec if task else None
        files = machine.host.memory.folders.get(task.id, {}) if task else {}
        for file in payload_files(spec or ContainerSpec()):
            actual = files[file.stored_as].data if file.stored_as in files else None
            if actual != self._data.get(file.id):
                self._world.violate(
                    f"{machine.name} started {container.name} with {actual!r} as {file.name}, where "
                    f"its spec names {self._data.get(file.id)!r}"
                )


def changed(wish_files: tuple[str, ...], chance: Random, wishes: Wishes) -> tuple[str, ...]:
    """Choose the secrets and configs that a service gets next."""
    existing = [name for name in PAYLOADS if wishes.payloads.get(name)]
    if chance.random() < 0.5:
        return tuple(name for name in wish_files if name in existing)
    return tuple(name for name in existing if chance.random() < 0.6)
