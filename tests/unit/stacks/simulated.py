"""The real command line against a simulated swarm of three managers, in virtual time."""

import asyncio
import contextlib
import io
import json
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

import pytest

from swarmd.api import message, respond, routes
from swarmd.cli.main import run
from swarmd.client.http import ApiError, Client, Response
from swarmd.client.planned import JsonResponse
from swarmd.defaults import ERROR_CODE_HEADER
from swarmd.deploy.commit import Commit
from swarmd.errors import SwarmError
from swarmd.model.spec import ServiceSpec
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.client import answer
from swarmd.sim.workloads.payloads import data_of
from swarmd.sim.world import Machine
from swarmd.store.view import View
from tests.advice import load_images
from tests.unit.cli.conftest import Ran
from tests.unit.daemon.swarm import API, Swarm


class Shop:
    """A user who deploys the stack `shop` through a follower."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.swarm = Swarm(seed)
        self.folder = folder
        self.swarm.loop.run_until_complete(self.swarm.found())
        self.swarm.loop.run_until_complete(self.swarm.of_managers())
        #: images that neither a registry nor the engine has
        self.missing: set[str] = set()
        #: whether to send only what the docker CLI sends
        self.is_docker = False
        #: whether `stack deploy` sends each object by itself and without a dry run, as 0.3 did
        self.sends_parts = False
        #: whether the nodes have the images of `up --pull never`
        self.has_images = True
        self.loads_images = False
        #: called while a command waits
        self.meanwhile: Callable[[], object] = lambda: None
        self.wait(2)

    def __call__(self, line: str) -> Ran:
        self.loads_images = self.has_images and "--pull never" in line
        out, err = (io.TextIOWrapper(io.BytesIO(), "utf-8", newline="") for _ in range(2))
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            code = run(["-H", f"unix://{self.folder}/unused", *line.split()])
        out.seek(0)
        err.seek(0)
        return Ran(code, out.read(), err.read())

    def ok(self, line: str) -> str:
        ran = self(line)
        assert ran.code == 0, ran
        return ran.out

    def write(self, services: Mapping[str, Mapping[str, Any]], **payloads: str) -> str:
        """Write the stack's files, and return the arguments that name them."""
        file: dict[str, Any] = {
            "services": {name: {"image": "busybox", **keys} for name, keys in services.items()}
        }
        for keys in services.values():
            for section in ("networks", "secrets", "configs"):
                for name in keys.get(section, ()):
                    source = {} if section == "networks" else {"file": name}
                    file.setdefault(section, {})[name] = source
        for name, text in {**payloads, "shop.yml": json.dumps(file, indent=1)}.items():
            (self.folder / name).write_text(text)
        return f"--prune --resolve-image never -c {self.folder}/shop.yml shop"

    def deploy(self, services: Mapping[str, Mapping[str, Any]], **payloads: str) -> None:
        self.ok(f"stack deploy -d {self.write(services, **payloads)}")

    def plan(self, services: Mapping[str, Mapping[str, Any]], **payloads: str) -> str:
        """The command that applies the plan."""
        ran = self(f"stack plan {self.write(services, **payloads)}")
        assert (ran.code, ran.err) == (2, "")
        return ran.out.rpartition(": swarmd ")[2]

    def history(self, column: str) -> list[Any]:
        return [one[column] for one in json.loads(self.ok("stack history --json shop"))]

    def wait(self, seconds: float) -> None:
        self.swarm.loop.run_until_complete(asyncio.sleep(seconds))

    def revive(self, machine: Machine) -> None:
        self.swarm.loop.call_soon(self.swarm.world.revive, machine)

    def sleep(self, seconds: float) -> None:
        """In place of the command's pause between two looks."""
        self.wait(max(seconds, 0.4))
        self.meanwhile()

    @property
    def view(self) -> View:
        assert self.swarm.second.daemon is not None
        return self.swarm.second.daemon.view()

    def specs(self) -> dict[str, ServiceSpec]:
        return {one.name: self.view.spec(one) for one in self.view.services().values()}

    def state(self) -> dict[str, object]:
        """The specs of services and networks, and the data of secrets and configs."""
        view = self.view
        return {
            **self.specs(),
            **{one.spec.name: one.spec for one in view.networks().values()},
            **{one.spec.name: data_of(view.newest(one)) for one in view.secrets().values()},
            **{one.spec.name: data_of(view.newest(one)) for one in view.configs().values()},
        }

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """In place of `Client.call`."""
        match = routes.find(method, path)
        if self.loads_images:
            load_images(self.swarm, body)
        given = {} if self.is_docker else {k.lower(): v for k, v in (headers or {}).items()}
        request = message.Request(
            method=method,
            target=path,
            params=match.params,
            version=API,
            query=query or {},
            headers={"content-type": "application/json", **given},
            body=b"" if body is None else json.dumps(body).encode(),
            principal="ada",
            origin="unix",
        )
        try:
            work = answer(self.swarm.second, self._answer(match.name, request))
            response = self.swarm.loop.run_until_complete(work)
        except SwarmError as error:
            response = respond.refusal(error)
        except UnansweredError as error:  # the simulator takes status 503 for no answer
            if not isinstance(error.__cause__, SwarmError):
                raise
            response = respond.refusal(error.__cause__)
        assert isinstance(response.body, bytes)
        if match.name.endswith("_logs") and match.name != "route_logs" and response.status < 400:
            return SimpleNamespace(chunks=lambda: iter([response.body]))
        found = json.loads(response.body or b"null")
        if response.status >= 400:
            raise ApiError(response.status, found["message"], response.headers[ERROR_CODE_HEADER])
        return JsonResponse({"Status": response.status, "Body": found})

    async def _answer(self, name: str, request: message.Request) -> message.Response:
        machine = self.swarm.second
        assert machine.daemon is not None
        nouns = machine.daemon.nouns
        handlers = {
            **nouns.handlers(),
            **machine.daemon.routes.handlers(),
            **machine.daemon.images.handlers(),
            **machine.daemon.take_overs.handlers(),
            "swarm_volumes": _no_volumes,
        }
        match name:
            case "" | "distribution":  # the lookup of an image
                is_missing = any(image in request.target for image in self.missing)
                digest = machine.engine.registry.digest(unquote(request.params.get("id", "")))
                answered = respond.json({"Descriptor": {"digest": digest}} if name else {})
                return respond.error(404, "manifest unknown") if is_missing else answered
            case "info":
                swarm = {"ControlAvailable": True, "LocalNodeState": "active"}
                return respond.json({"Swarm": {**swarm, "NodeID": machine.node_id}})
            case "network_list":
                found = map(json.loads, await nouns.networks.list(request))
                return respond.json([one for one in found if not one["Ingress"]])
            case "network_create":
                return await nouns.networks.create(request)
            case "network_remove":
                return await nouns.networks.remove(request.params["id"], request)
            case _:
                return await _whole(await handlers[name](request))


async def _no_volumes(_request: message.Request) -> message.Response:
    return respond.json({"Volumes": [], "Missing": []})


async def _whole(response: message.Response) -> message.Response:
    if isinstance(response.body, bytes):
        return response
    return message.Response(body=b"".join([chunk async for chunk in response.body]))


@contextlib.contextmanager
def simulated(seed: int, folder: Path) -> Iterator[Shop]:
    shop = Shop(seed, folder)
    send_whole = Commit.send_whole

    def send(*args):
        return (Commit.send_in_parts if shop.sends_parts or shop.is_docker else send_whole)(*args)

    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Client, "call", shop.call)
            clock = SimpleNamespace(sleep=shop.sleep, perf_counter=lambda: shop.swarm.loop.now)
            patch.setattr("swarmd.client.polling.time", clock)
            patch.setattr(Commit, "send_whole", send)
            patch.setenv("DOCKER_CONFIG", str(folder))
            yield shop
        assert (shop.swarm.world.violations, shop.swarm.loop.unhandled) == ([], [])
    finally:
        shop.swarm.end()
