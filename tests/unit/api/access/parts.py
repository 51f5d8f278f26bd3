"""A swarm with two stacks behind the whole API, and its callers."""

from collections.abc import Mapping

import msgspec

from swarmd.api import respond, routes
from swarmd.api.message import Response
from swarmd.errors import SwarmError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.user import Caller, Rights, UserRole
from tests.unit.api.fake_cluster import Api, request


def caller(role: str = "deploy", stacks: str = "shop", grants: str = "") -> Caller:
    rights = Rights(role=UserRole(role), stacks=tuple(stacks.split()), grants=tuple(grants.split()))
    return Caller(name="ci", rights=rights)


def spec(
    name: str = "shop_web", *, container: Mapping = {}, template: Mapping = {}, **parts
) -> dict:
    """A service of the stack that its name begins with."""
    labels = {NAMESPACE_LABEL: name.rpartition("_")[0], **parts.pop("labels", {})}
    return {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1", **container}, **template},
        **parts,
    }


def owned(name: str, **parts) -> dict:
    return {"Name": name, "Labels": {NAMESPACE_LABEL: name.rpartition("_")[0]}, **parts}


class Answer(msgspec.Struct):
    status: int
    text: str

    @property
    def json(self):
        return msgspec.json.decode(self.text)


class Client:
    """Requests below HTTP, as one caller or as the socket's owner."""

    def __init__(self, api: Api, who: Caller | None = None) -> None:
        self.api = api
        self._who = who

    def of(self, *rights: str, **more: str) -> Client:
        return Client(self.api, caller(*rights, **more))

    async def ask(self, line: str, body: object = None, **query: object) -> Answer:
        method, path = line.split()
        match = routes.find(method, path)
        asked = msgspec.structs.replace(
            request(body=body, query=query),
            method=method,
            target=path,
            params=match.params,
            caller=self._who,
        )
        if match.name == "network_create":
            try:
                return _read(await self.api.nouns.networks.create(asked))
            except SwarmError as error:
                return _read(respond.refusal(error))
        return _read(await self.api.front.answer(match.name, asked))

    async def ok(self, line: str, body: object = None, **query: object):
        answer = await self.ask(line, body, **query)
        assert answer.status < 400, answer.text
        return answer.json if answer.text else None

    async def refused(self, line: str, body: object = None, **query: object) -> str:
        """The message of a 403, after which nothing has changed."""
        before = self.api.cluster.view().index
        answer = await self.ask(line, body, **query)
        assert (answer.status, self.api.cluster.view().index) == (403, before), answer.text
        return answer.json["message"]

    @property
    def version(self) -> int:
        return self.api.cluster.view().index


def _read(response: Response) -> Answer:
    assert isinstance(response.body, bytes)
    return Answer(response.status, response.body.decode())
