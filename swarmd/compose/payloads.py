"""Decides which secrets and configs a stack creates, with which data, and which services get them.

"Payload" is the common word for a secret or a config.  Secret `pw` of stack `shop` is called
`shop_pw`, unless it has a `name`.  Every declared payload is created, even if no service uses it,
unless it is external.  The data is taken byte for byte, and never appears in a message.
"""

import base64
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, cast

from swarmd.compose import api, model
from swarmd.compose.containers import given
from swarmd.compose.generated import GENERATE, convert_generator, get_key_name
from swarmd.compose.load import Loaded
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.limits import payload_problem
from swarmd.model.names import NAMESPACE_LABEL, payload_name_problem
lazy from swarmd.wire.templates import TemplateError, check_payload

type Kind = Literal["secret", "config"]
type Section = Literal["secrets", "configs"]
#: Takes a path and a kind, and returns the file's bytes.  Raises InvalidArgumentError.
type ReadData = Callable[[str, str], bytes]

SECTIONS: Mapping[Kind, Section] = {"secret": "secrets", "config": "configs"}


@dataclass(frozen=True, slots=True)
class StackPayloads:
    """A stack's secrets, or its configs."""

    kind: Kind
    #: by full name, sorted
    specs: Mapping[str, api.PayloadSpec] = field(repr=False)
    #: Where each of `specs` is declared, by full name.
    declared: Mapping[str, Place]
    #: Where each external one that a service uses is declared.  These must already exist.
    external: Mapping[str, Place]

    @property
    def generators(self) -> dict[str, str]:
        """The generator of each generated secret, by full name."""
        return {name: spec["Generator"] for name, spec in self.specs.items() if "Generator" in spec}


def stack_payloads(loaded: Loaded, stack: str, kind: Kind, read_data: ReadData) -> StackPayloads:
    """Return the secrets or configs of a stack whose services are already validated.

    Raises ComposeError.
    """
    declared = loaded.model[SECTIONS[kind]]
    names: dict[str, str] = {}
    places: dict[str, Place] = {}
    specs: dict[str, api.PayloadSpec] = {}
    for name, entry in declared.items():
        if entry.get("external"):
            continue
        at = loaded.place(SECTIONS[kind], name)
        full_name = _full_name(name, entry, stack)
        if problem := payload_name_problem(full_name):
            raise at.refusal(f'"{full_name}": {problem}')
        # The cluster refuses two names that differ only in case.
        other = names.setdefault(full_name.lower(), name)
        if other != name:
            raise at.error(f'{kind} {name}: its name "{full_name}" is also used by {kind} {other}')
        places[full_name] = at
        if GENERATE in entry:
            generator = _read_generator(loaded, stack, kind, entry, at)
            specs[full_name] = {**_make_spec(full_name, entry, stack, b""), "Generator": generator}
        else:
            data = _Source(loaded, kind, entry, at, read_data).data()
            specs[full_name] = _make_spec(full_name, entry, stack, data)
    used = {
        use.get("source", "")
        for service in loaded.model["services"].values()
        for use in _uses(service, kind)
    }
    external = {
        _full_name(name, declared[name], stack): loaded.place(SECTIONS[kind], name)
        for name in sorted(used)
        if declared[name].get("external")
    }
    return StackPayloads(kind, {name: specs[name] for name in sorted(specs)}, places, external)


def references(loaded: Loaded, stack: str, service_name: str, kind: Kind) -> list[Json]:
    """Return the service's references to secrets or configs, sorted by full name and without ids.

    Raises ComposeError if no file declares one of them, or if two have the same target.
    """
    noun = kind.capitalize()
    declared = loaded.model[SECTIONS[kind]]
    at = loaded.place("services", service_name, SECTIONS[kind])
    named_references: list[tuple[str, Json]] = []
    targets: dict[str, str] = {}
    for use in _uses(loaded.model["services"][service_name], kind):
        source = use.get("source", "")
        if source not in declared:
            raise at.error(f'service {service_name}: undefined {kind} "{source}"')
        target = use.get("target") or source
        name = _full_name(source, declared[source], stack)
        if target in targets:
            raise at.refusal(
                f"{kind} references '{targets[target]}' and '{name}' have a conflicting target: "
                f"'{target}'"
            )
        targets[target] = name
        file: dict[str, Json] = {
            "Name": target,
            "UID": use.get("uid") or "0",
            "GID": use.get("gid") or "0",
            "Mode": use.get("mode", 0o444),
        }
        named_references.append((name, {"File": file, f"{noun}Name": name}))
    return [reference for _, reference in sorted(named_references, key=lambda pair: pair[0])]


def _uses(service: model.Service, kind: Kind) -> Sequence[model.Reference]:
    return service.get(SECTIONS[kind], [])


def _full_name(name: str, entry: model.FileObject, stack: str) -> str:
    return entry.get("name") or f"{stack}_{name}"


def _read_generator(
    loaded: Loaded, stack: str, kind: Kind, entry: model.FileObject, at: Place
) -> str:
    """Return a generated secret's generator, as the API takes it.

    A `file` or `environment` beside the generator is meant for Docker Compose, and is not read.
    """
    if kind != "secret" or entry.get("template_driver"):
        raise (at / GENERATE).refusal(
            'only a plain secret can be generated: declare one, and use it with {{secret "NAME"}}'
        )
    signing_keys = {
        name: _full_name(name, secret, stack)
        for name, secret in loaded.model["secrets"].items()
        if not (secret.get("external") or secret.get("template_driver") or get_key_name(secret))
    }
    return convert_generator(entry.get(GENERATE), signing_keys, at / GENERATE)


def _make_spec(name: str, entry: model.FileObject, stack: str, data: bytes) -> api.PayloadSpec:
    driver = entry.get("template_driver")
    spec: dict[str, Json] = {
        "Name": name,
        "Labels": {**entry.get("labels", {}), NAMESPACE_LABEL: stack},
        "Data": base64.b64encode(data).decode(),
        "Templating": {"Name": driver} if driver else None,
    }
    return cast("api.PayloadSpec", given(spec))


@dataclass(frozen=True, slots=True)
class _Source:
    """Where the data of one secret or config comes from."""

    loaded: Loaded
    kind: Kind
    entry: model.FileObject
    at: Place
    read_data: ReadData

    def data(self) -> bytes:
        """Read the data.  Raises ComposeError if it is missing, too large, or an invalid template."""
        data = self._read()
        if self.entry.get("template_driver"):
            try:
                check_payload(data, is_secret=self.kind == "secret")
            except TemplateError as error:
                raise (self.at / "template_driver").refusal(str(error)) from error
        return data

    def _read(self) -> bytes:
        if "file" in self.entry:
            return self._read_file(self.entry["file"])
        if "environment" in self.entry:
            return self._encode_checked(
                "environment", self._read_variable(self.entry["environment"])
            )
        if "content" in self.entry:
            return self._encode_checked("content", self.entry["content"])
        content = "content, " if self.kind == "config" else ""
        raise self.at.refusal(
            f"this {self.kind} has no data source: add file, {content}environment or external"
        )

    def _read_file(self, path: str) -> bytes:
        try:
            return self.read_data(path, self.kind)
        except InvalidArgumentError as error:
            raise (self.at / "file").refusal(str(error)) from error

    def _read_variable(self, name: str) -> str:
        if name not in self.loaded.environment:
            raise (self.at / "environment").refusal(f"the variable {name} is not set")
        return self.loaded.environment[name]

    def _encode_checked(self, key: str, text: str) -> bytes:
        data = text.encode(errors="surrogateescape")
        if problem := payload_problem(self.kind, len(data)):
            raise (self.at / key).refusal(problem)
        return data
