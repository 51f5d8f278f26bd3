"""Follows printed advice word for word: finds its commands, and runs them on simulated hosts.

with terminal(swarm) as user:
    text = user.refused(swarm.first, "swarmd node rm h2")
    user.follow(swarm.first, text, NODE="h2")
"""

import asyncio
import contextlib
import io
import json
import re
import shlex
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from hashlib import sha256
from types import SimpleNamespace
from urllib.parse import urlencode

import click
import msgspec
import pytest

from swarmd.api import respond, routes
from swarmd.api.extensions.backup import Backups
from swarmd.api.message import Request, Response, Upload
from swarmd.api.proxy.info import SwarmInfo
from swarmd.cli.main import root, run
from swarmd.client import http
from swarmd.errors import SwarmError, UnavailableError
from swarmd.sim.workloads.client import answer
from swarmd.sim.world import Machine
from tests.unit.cli.conftest import Ran
from tests.unit.daemon.swarm import API, Swarm
lazy from swarmd.lib.advice import decode_advice

#: A command stands in quotes, or ends a line: alone, or after a colon.
_COMMAND = re.compile(
    r"""([`'"])(?P<quoted>(?:swarmd|docker) .+?)\1"""
    r"|(?:^ *|: +)(?P<bare>(?:swarmd|docker) [^`\n]+)$",
    re.MULTILINE,
)
#: A command of Docker follows its host on a line of its own, and precedes it in a sentence.
_HOST_COMMAND = re.compile(
    r", on (?P<before>[\w-]+): (?P<line>docker [^`\n]+)|(?P<quoted>docker [^`\n]+)` on (?P<after>[\w-]+)"
)
#: The modules from which a command takes the time.
_CLOCK_USERS = ("client.operations", "client.polling")
_MAX_WAIT_S = 300.0


def find_commands(text: str, **placeholders: str) -> list[str]:
    """The commands of a message in their order, with words such as NODE filled in."""
    lines = (match["quoted"] or match["bare"] for match in _COMMAND.finditer(text))
    return [
        re.sub(r"\b[A-Z]+\b", lambda word: placeholders.get(word[0], word[0]), command.strip())
        for line in lines
        for command in line.split(" && ")
    ]


def find_host_commands(text: str) -> list[tuple[str, str]]:
    """The commands of Docker in a message, in their order, each with the host that it names."""
    return [
        (match["line"] or match["quoted"], match["before"] or match["after"])
        for match in _HOST_COMMAND.finditer(text)
    ]


def parse_command(args: Sequence[str]) -> None:
    """Raise UsageError unless the real command line takes these arguments.  Nothing runs."""
    program, *rest = args
    assert program == "swarmd", args
    ctx = click.Context(root, info_name=program)
    if rest[:1] in (["-p"], ["-H"]):  # a project's name or a host, before the verb
        rest = rest[2:]
    while isinstance(ctx.command, click.Group):
        name, command, rest = ctx.command.resolve_command(ctx, rest)
        ctx = click.Context(command, ctx, name)
    ctx.command.make_context(ctx.info_name, rest, ctx.parent)


def check_steps(body: bytes) -> None:
    """The steps of a refusal, or of a list of problems, must parse and have the safe ones first."""
    answered = json.loads(body)
    for advice in map(decode_advice, answered if isinstance(answered, list) else [answered]):
        assert advice is not None, answered
        costs = [step.loses_data for step in advice.steps]
        assert costs == sorted(costs), advice
        for step in (part for first in advice.steps for part in (first, *first.then)):
            if step.args and step.args[0] != "docker":
                try:
                    parse_command(step.args)
                except SwarmError as error:
                    pytest.fail(f"{step.command}: {error}")


def load_images(swarm: Swarm, body: object) -> None:
    """Give all nodes the images that a request names, as a user of `--pull never` has done."""
    if isinstance(body, dict):
        for machine in swarm.world.machines:
            machine.engine.images.update(re.findall(r'"Image": "([^"]+)"', json.dumps(body)))


class Terminal:
    """The real command line on any host of a simulated swarm, in virtual time."""

    def __init__(self, swarm: Swarm) -> None:
        self.swarm = swarm
        self._machine = swarm.first
        self._deadline = 0.0
        self._loads_images = False

    def run(self, machine: Machine, command: str, typed: str = "") -> Ran:
        """Run one command on a host; `typed` is its standard input."""
        program, *args = shlex.split(command)
        self._loads_images = "--pull never" in command
        assert program == "swarmd", f"only swarmd runs on a simulated host: {command}"
        self.turn_to(machine)
        out, err, stdin = (
            io.TextIOWrapper(io.BytesIO(data), "utf-8", newline="")
            for data in (b"", b"", typed.encode())
        )
        with pytest.MonkeyPatch.context() as patch:
            for name, stream in (("stdin", stdin), ("stdout", out), ("stderr", err)):
                patch.setattr(f"sys.{name}", stream)
            code = run(["-H", "unix:///simulated", *args])
        out.seek(0)
        err.seek(0)
        return Ran(code, out.read(), err.read())

    def turn_to(self, machine: Machine) -> None:
        """Let clients talk to this host, also those that are no command."""
        self._machine = machine
        self._deadline = self.swarm.loop.now + _MAX_WAIT_S

    def ok(self, machine: Machine, command: str, typed: str = "") -> str:
        """The output of a command that must succeed."""
        ran = self.run(machine, command, typed)
        assert ran.code == 0, (command, ran)
        return ran.out

    def refused(self, machine: Machine, command: str) -> str:
        """The message of a command that must fail."""
        ran = self.run(machine, command)
        assert ran.code != 0, (command, ran)
        return ran.err

    def follow(self, machine: Machine, text: str, **placeholders: str) -> str:
        """Run all commands of a message without a pause.  None may fail."""
        commands = find_commands(text, **placeholders)
        assert commands, f"no command in {text!r}"
        return "".join(self.ok(machine, command) for command in commands)

    def wait(self, seconds: float) -> None:
        self.swarm.loop.run_until_complete(asyncio.sleep(seconds))

    def wait_until(self, holds: Callable[[], bool], within_s: float = 60) -> None:
        assert self.swarm.loop.run_until_complete(self.swarm.world.until(holds, within_s))

    def _sleep(self, seconds: float) -> None:
        assert self.swarm.loop.now < self._deadline, "the command does not end"
        self.wait(max(seconds, 0.4))

    def _call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> http.Response:
        if self._machine.daemon is None:
            raise UnavailableError(f"swarmd does not run on {self._machine.name}")
        match = routes.find(method, path)
        if self._loads_images:
            load_images(self.swarm, body)
        given = {name.lower(): value for name, value in (headers or {}).items()}
        request = Request(
            method=method,
            target=f"{path}?{urlencode(query)}" if query else path,
            params=match.params,
            version=API,
            query=query or {},
            headers={"content-type": "application/json", **given},
            body=b"" if isinstance(body, Iterator) else http._encoded(body),
            origin="unix",
        )
        if isinstance(body, Iterator):
            request = Upload(**msgspec.structs.asdict(request), chunks=_stream(list(body)))
        work = answer(self._machine, _serve(self._machine, match.name, request))
        stream = io.BytesIO(self.swarm.loop.run_until_complete(work))
        response = http.Response(stream, stream)
        answered = stream.getvalue()[stream.tell() :]
        if b'"Steps"' in answered and (response.status >= 400 or match.name == "problem_list"):
            check_steps(answered)
        if response.status >= 400:
            raise http._read_error(response)
        return response


async def _stream(chunks: list[bytes]) -> AsyncIterator[bytes]:
    for chunk in chunks:
        yield chunk


async def _serve(machine: Machine, route: str, request: Request) -> bytes:
    try:
        response = await _handle(machine, route, request)
    except SwarmError as error:
        response = respond.refusal(error)
    body = response.body
    if not isinstance(body, bytes):
        body = b"".join([chunk async for chunk in body])
    headers = "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
    return f"HTTP/1.1 {response.status} -\r\n{headers}\r\n".encode() + body


def _describe_image(machine: Machine, image: str) -> dict[str, object]:
    registry = machine.engine.registry
    if registry.lookup_error:
        raise registry.lookup_error
    return {
        "Descriptor": {
            "digest": registry.tags.get(image) or f"sha256:{sha256(image.encode()).hexdigest()}"
        },
        "Platforms": [],
    }


async def _handle(machine: Machine, route: str, request: Request) -> Response:
    """The daemon's answer.  Routes that it shares with the engine get only the daemon's part."""
    daemon = machine.daemon
    assert daemon is not None
    documents = {
        "info": lambda: {"Name": machine.name, "Swarm": SwarmInfo(daemon).section()},
        "version": lambda: {"Components": [{"Name": "swarmd"}]},
        "distribution": lambda: _describe_image(machine, request.params["id"]),
        "": dict,  # the lookup of an image
    }
    if route in documents:
        return respond.json(documents[route]())
    networks = daemon.nouns.networks
    if route == "network_list":
        wanted = set(json.loads(request.query.get("filters", "{}")).get("label", ()))
        return respond.json(
            [
                network
                for network in map(json.loads, await networks.list(request))
                if wanted <= {f"{key}={value}" for key, value in (network["Labels"] or {}).items()}
            ]
        )
    if route == "network_inspect":
        for network in map(json.loads, await networks.list(request)):
            if request.params["id"] in (network["Id"], network["Name"]):
                return respond.json(network)
    if route == "network_remove":
        return await networks.remove(request.params["id"], request)
    handlers = {"network_create": networks.create, **Backups(daemon).handlers()}
    for group in daemon.manager_api.list_handlers():
        handlers.update(group)
    if route not in handlers:  # such as the doctor's, which would examine the real host
        return respond.error(501, f"{route} is not simulated")
    return await handlers[route](request)


@contextlib.contextmanager
def terminal(swarm: Swarm) -> Iterator[Terminal]:
    """While it lasts, the command line talks to `swarm`, and waits in its time."""
    user = Terminal(swarm)
    clock = SimpleNamespace(**vars(time))
    clock.sleep = user._sleep
    clock.monotonic = swarm.loop.time
    clock.perf_counter = swarm.loop.time
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(http.Client, "call", user._call)
        for module in _CLOCK_USERS:
            patch.setattr(f"swarmd.{module}.time", clock)
        yield user
    found = [*swarm.world.violations, *swarm.loop.unhandled]
    assert not found, found
