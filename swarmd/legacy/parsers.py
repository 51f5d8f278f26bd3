"""Compose files, imports, templates and the engine's JSON, as version 0.2.0 read them."""

import inspect
from collections.abc import Collection, Iterable
from typing import Any

import msgspec

from swarmd.compose.reading.document import Document
from swarmd.compose.reading.reader import Reader
from swarmd.engine.observe import decoded
from swarmd.importing import stack
from swarmd.importing.fields import Field
from swarmd.importing.stack import Stack, Target
from swarmd.lib.gotemplate.limits import Budget, Limits
from swarmd.lib.gotemplate.parser import Parser
from swarmd.lib.gotemplate.values import Struct
from swarmd.ports.engine import Volume
from swarmd.wire.templates import Expander

_DOCUMENT_FIELDS = ("name", "root", "values", "erased", "causes", "notes", "bases")


def init_document(self: Document, *args: Any, **kwargs: Any) -> None:
    """Take the fields in their former order."""
    fields = dict(zip(_DOCUMENT_FIELDS[: len(args)], args, strict=True))
    inspect.unwrap(Document.__init__)(self, **fields, **kwargs)


def init_reader(self: Reader, **fields: Any) -> None:
    """Begin with no extended files."""
    inspect.unwrap(Reader.__init__)(self, **{"extended": {}} | fields)


def init_parser(
    self: Parser, name: str, source: str, functions: Collection[str], max_tokens: int
) -> None:
    """Give the parser a budget of its own."""
    Parser.__init__(self, name, source, functions, Budget(Limits(steps=max_tokens)))


def expand(text: str, of: Struct) -> str:
    """Return a spec's text with its templates replaced.  Raises TemplateError."""
    return Expander(of).expand(text)


class _Volume(msgspec.Struct, frozen=True, rename="pascal"):
    name: str
    driver: str = ""
    options: dict[str, str] | None = None


def volume(data: bytes) -> Volume:
    """Parse the response of `GET /volumes/{name}`."""
    found = decoded(data, _Volume)
    return Volume(name=found.name, driver=found.driver, options=found.options or {})


def network_check(
    self: Stack, source: Field, scheme: str, port: int, path: str, headers: Iterable[str] = ()
) -> list[str] | None:
    """Return the command for an HTTP or TCP check; None if the check is left out."""
    if port and not self.has_network_checks:
        tools = "nc" if scheme == "tcp" else "curl or wget"
        source.left_out(f"it needs sh and {tools} in the image: if so, use --network-checks")
        return None
    return stack.network_check(source, Target(scheme, port, path, tuple(headers)))
