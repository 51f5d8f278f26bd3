"""Translates the environment of a Kubernetes container.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

import json
import math
import re
from typing import NamedTuple

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, data_of, namespace, quantity
from swarmd.importing.stack import EMPTY, Section, inert, literal

#: Maps the prefix of a reference's key to the kind of object that it names.
_KINDS = {"configMap": "ConfigMap", "secret": "Secret"}
_REFERENCE = re.compile(r"(\$\$|\$\([\w.-]+\))")
#: Other names could be a comment in an env_file, or make it read the deploying shell's variables.
_ENV_FILE_NAME = re.compile(r"[^\s#=]+")
#: Linux's limit for one variable or argument.
_MAX_LENGTH = 128 * 1024


class _Part(NamedTuple):
    """A piece of a variable's value."""

    text: str
    is_secret: bool = False
    #: Whether the text is a template, which the node expands when it creates the container.
    is_template: bool = False


class ContainerVariables:
    """Translates a container's environment when it is constructed."""

    def __init__(self, pod: Pod, container: Field, service: Section) -> None:
        self._pod = pod
        self._container = container
        self._service = service
        #: The parts of each variable's value, or None if the value is not in the input.
        self._values: dict[str, list[_Part] | None] = {}
        for source in container["envFrom"].each():
            self._add_env_from(source)
        for variable in container["env"].each():
            self._add(variable)
        env_file = ""
        for name, parts in self._values.items():
            if parts and any(part.is_secret for part in parts):
                if not _ENV_FILE_NAME.fullmatch(name):
                    raise container.error(
                        f"has a secret in the variable {name!r}: "
                        "remove whitespace, # and = from that name"
                    )
                env_file += f"{name}={_escape_line_breaks(_build_template(parts)) or EMPTY}\n"
            elif parts:
                service.at("environment")[name] = _build_template(parts)
        if env_file:
            data = env_file.encode(errors="replace")
            service.put("env_file", [pod.stack.file(f"{service.name}.env", data)])

    def expand(self, text: str, source: Field) -> str:
        """Replace `$(NAME)` in an argument, which can hold neither secrets nor templates."""
        return "".join(
            part.text for part in self._expand_references(text, source, is_argument=True)
        )

    def _expand_references(
        self, text: str, source: Field, *, is_argument: bool = False
    ) -> list[_Part]:
        """The text with `$$` and `$(NAME)` replaced as Kubernetes does."""
        expanded = []
        for index, piece in enumerate(_REFERENCE.split(text)):
            is_match = index % 2 == 1  # `split` puts the matches between the other pieces
            name = piece[2:-1] if is_match else ""  # the NAME of `$(NAME)`
            parts = [_Part("$")] if piece == "$$" else self._values.get(name)
            if parts and not (is_argument and any(p.is_secret or p.is_template for p in parts)):
                source.to("the same text with variables expanded")
                expanded += parts
                continue
            if name in self._values:
                self._pod.stack.steps.append(
                    f"Replace the reference to {inert(name)} in {self._service.name}: "
                    "let a shell expand the variable."
                )
            expanded.append(_Part(piece))
        if sum(len(part.text) + 1 for part in expanded) > _MAX_LENGTH:
            raise source.error("is too long with its variables expanded: put it into a file")
        return expanded

    def _set_from_data(self, kind: str, name: str, entry: Field, data: bytes) -> None:
        is_secret = kind == "Secret"
        text = data.decode(errors="replace")
        if text.encode() != data or "\0" in text:
            self._values[name] = None
            entry.left_out("a variable cannot hold binary data")
            self._pod.stack.steps.append(
                f"If {self._service.name} needs the binary data of {inert(name)}, "
                "mount it as a file."
            )
            return
        self._values[name] = [_Part(text, is_secret=is_secret)]
        entry.to(
            "a variable in an env_file; `service inspect` shows its value"
            if is_secret
            else "environment"
        )

    def _add_env_from(self, source: Field) -> None:
        for prefix, kind in _KINDS.items():
            if not (name := source[f"{prefix}Ref.name"].text()):
                continue
            is_optional = source[f"{prefix}Ref.optional"].flag()
            if manifest := self._pod.find(kind, name):
                for key, entry in data_of(manifest).items():
                    self._set_from_data(kind, source["prefix"].text() + key, *entry)
                source.to("environment")
            elif is_optional:
                source.left_out(f"the optional {kind} {name} is not in the input")
            else:
                self._pod.ask_for(kind, name, source)

    def _add(self, variable: Field) -> None:
        name = variable["name"].required()
        source = variable["valueFrom"]
        if not source:
            variable["name"].kept("environment")
            value = variable["value"].kept("environment")
            self._values[name] = self._expand_references(value.text(), value)
            return
        variable.to("environment")
        for prefix, kind in _KINDS.items():
            if reference := source[f"{prefix}KeyRef"]:
                self._add_key(name, variable, kind, reference)
                return
        part = self._read_pod_field(source["fieldRef"]) or self._read_resource(
            source["resourceFieldRef"]
        )
        self._values[name] = [part] if part else None
        if not part:
            variable.left_out(f"no template gives this value: set {name} in the entrypoint")
            is_address = source["fieldRef.fieldPath"].text().startswith("status.podIP")
            self._pod.stack.steps.append(
                f"If {self._service.name} needs {inert(name)}, set it in the entrypoint"
                + (", from `hostname -i`." if is_address else ".")
            )

    def _add_key(self, name: str, variable: Field, kind: str, reference: Field) -> None:
        owner = reference["name"].text()
        key = reference["key"].text()
        manifest = self._pod.find(kind, owner)
        is_optional = reference["optional"].flag()
        origin = f"the key {key} of the {kind} {owner}"
        if manifest and (entry := data_of(manifest).get(key)):
            self._set_from_data(kind, name, *entry)
        elif is_optional:
            variable.left_out(f"it is optional, and {origin} is not in the input")
        else:
            self._values[name] = None
            origin += f" in {namespace(self._pod.owner)}"
            self._pod.stack.ask_variable(self._service, name, variable, origin)

    def _read_pod_field(self, reference: Field) -> _Part | None:
        pod = self._pod
        path = reference["fieldPath"].text()
        reference["apiVersion"].to("environment")
        if match := re.fullmatch(r"(metadata\.(?:labels|annotations))\['(.+)'\]", path):
            entry = pod.template[match[1]].entries().get(match[2])
            return _Part(entry.text()) if entry else None
        if path == "metadata.namespace":
            return _Part(namespace(pod.owner))
        templates = {
            "metadata.name": pod.main.body.get("hostname", "{{.Task.Name}}"),
            "metadata.uid": "{{.Task.ID}}",
            "spec.nodeName": "{{.Node.Hostname}}",
        }
        return _Part(templates[path], is_template=True) if path in templates else None

    def _read_resource(self, reference: Field) -> _Part | None:
        container_name = self._container["name"].text()
        if not reference or reference["containerName"].text(container_name) != container_name:
            return None
        amount = self._container["resources"][reference["resource"].required()]
        units = quantity(amount) / (quantity(reference["divisor"]) or 1)
        return _Part(str(math.ceil(round(units, 6)))) if amount else None


def _build_template(parts: list[_Part]) -> str:
    """Join the parts into a template, escaping those that are plain text."""
    template = ""
    text = ""
    for part in parts:
        if part.is_template:
            # A final `{` is escaped too, or it would merge with the template's opening `{{`.
            escaped_text = re.sub(r"\{\Z", '{{"{"}}', literal(text))
            template += escaped_text + part.text
            text = ""
        else:
            text += part.text
    return template + literal(text)


def _escape_line_breaks(value: str) -> str:
    """Replace line breaks with templates, because an env_file has no escapes."""
    return re.sub(r"\{?[\r\n]+", lambda match: "{{" + json.dumps(match[0]) + "}}", value)
