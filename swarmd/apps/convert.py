"""Converts a template to a plain Compose project.  Pure.

The template is loaded in an imaginary folder that has only its inline files.  The result has no
variables left.  Each of its paths on the client's machine is one that the conversion has made.
"""

import json
import posixpath
import re
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from swarmd import compose
from swarmd.apps.catalogue import COMPOSE_FILE
from swarmd.apps.record import RECORD_CONFIG, Record
from swarmd.apps.secrets import find_marked, to_go_template
from swarmd.apps.template import Template
from swarmd.apps.values import DOMAIN, Values, make_subdomain
from swarmd.compose.generated import GENERATE, get_key_name
from swarmd.compose.reading.budget import text_steps
from swarmd.compose.reading.document import Path, Place
from swarmd.compose.reading.interpolate import MissingVariableError
from swarmd.compose.reading.reader import SECTIONS
from swarmd.compose.render import to_yaml
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import COMMAND_SECRETS
from swarmd.model.routing.routes import ROUTE, STRIP_PATH
from swarmd.model.settings import FOLLOW_IMAGE
from swarmd.model.storage.writers import is_within

#: Dokploy runs Compose in `code`, and writes inline files into `files` beside it.
_ROOT = "/app"
_CODE = "/app/code"
_FILES = "/app/files"
_PROXY_NETWORK = "dokploy-network"
_SECCOMP_FILE = re.compile(r"seccomp[=:](?!(unconfined|builtin)\Z)")
_SCHEME_NAME = re.compile("(PROTOCOL|SCHEME)$", re.IGNORECASE)
_OUTSIDE = "a template cannot use files outside its own"
_PUBLISH = "if clients outside the swarm need that, add ports of the hosts with --override"

_Section = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Converted:
    """A Compose project in memory."""

    model: _Section
    #: relative path → content
    files: Mapping[str, str]
    #: the generated and given secrets
    secrets: tuple[str, ...]
    warnings: Sequence[str]
    #: the template's Compose file as it was loaded, with its lines
    original: compose.Loaded


def convert(template: Template, record: Record) -> Converted:
    """Convert a template with the user's choices.  Raises ComposeError."""
    return _Converter(template, record).convert()


def render(model: _Section, finish: Callable[[str], str] = str) -> str:
    """Write a Compose file that uses no variables but those that `finish` adds to its texts."""
    sections = {key: section for key, section in model.items() if section}
    return to_yaml(_map_texts(sections, lambda text, _: finish(text.replace("$", "$$"))))


def render_env(env: Mapping[str, str]) -> str:
    """Write a `.env` file from which Compose reads exactly these values."""
    escapes = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "$": "$$"})
    return "".join(f'{name}="{text.translate(escapes)}"\n' for name, text in env.items())


def _map_texts(value: Any, transform: Callable[[str, Path], str], path: Path = ()) -> Any:
    if isinstance(value, dict):
        return {str(key): _map_texts(item, transform, (*path, key)) for key, item in value.items()}
    if isinstance(value, list):
        return [_map_texts(item, transform, (*path, index)) for index, item in enumerate(value)]
    return transform(str(value), path) if isinstance(value, str) else value


class _Converter:
    """Performs one conversion, by changing a copy of the model in place."""

    def __init__(self, template: Template, record: Record) -> None:
        self._template = template
        self._values = Values(template, record)
        self._record = record
        self._warnings = self._values.warnings
        self._hosts: set[str] = set()
        #: by service, the ports that its routes lead to
        self._routed_ports: dict[str, set[str]] = {}
        self._env = {"COMPOSE_PROJECT_NAME": record.stack, **self._values.make_env()}
        self._inline_files = self._expand_files()
        texts = [(f"{template.entry.name}/{COMPOSE_FILE}", template.entry.compose_text)]
        texts += [("--override", record.override)] if record.override else []
        self._loaded = self._load(texts)
        written = json.loads(json.dumps(self._loaded.written))  # unshares YAML's aliases
        self._model: _Section = {key: written[key] for key in SECTIONS}
        self._files: dict[str, str] = {}
        #: (section, name) → the secrets in that templated file
        self._secrets_in_files: dict[tuple[str, str], list[str]] = {}
        self._secrets: set[str] = set()

    def convert(self) -> Converted:
        if not self._model["services"]:
            raise self._loaded.place("services").refusal("a template needs at least one")
        if RECORD_CONFIG in self._model["configs"]:
            raise self._loaded.place("configs", RECORD_CONFIG).refusal("this name is reserved")
        if _PROXY_NETWORK in self._model["networks"]:
            self._model["networks"][_PROXY_NETWORK] = {}
        for section in ("secrets", "configs"):
            for name, payload in self._model[section].items():
                self._convert_payload(section, name, payload)
        for volume in self._model["volumes"].values():
            if not any(volume.get("driver_opts", {}).values()):  # parameters that nobody has set
                volume.pop("driver_opts", None)
        self._add_routes()
        self._replace_literals()
        for name, service in self._model["services"].items():
            self._convert_service(service, self._loaded.place("services", name))
        return Converted(
            model=_map_texts(self._model, self._check_unmarked),
            files=self._files,
            secrets=tuple(sorted(self._secrets)),
            warnings=self._warnings,
            original=self._loaded,
        )

    def _load(self, texts: Sequence[tuple[str, str]]) -> compose.Loaded:
        try:
            return compose.load(
                texts, self._env, read_file=self._read, folder=_CODE, is_compose=True
            )
        except compose.ComposeError as error:
            if not isinstance(cause := error.__cause__, MissingVariableError):
                raise
            problem = f"{cause.name} needs a value: add --set {cause.name}=VALUE"
            raise compose.ComposeError(problem, file=error.file, line=error.line) from error

    def _expand_files(self) -> dict[str, str]:
        files = {}
        for name, content in self._template.files.items():
            path = posixpath.normpath(f"{_FILES}/{self._values.expand(name, 'file.name')}")
            if not path.startswith(f"{_FILES}/") or not path.isprintable():
                raise self._template.refuse(name, f"{name} is no path within the template's folder")
            files[path] = self._values.expand(content, f"file.{posixpath.relpath(path, _FILES)}")
        for path in files:
            if any(other.startswith(f"{path}/") for other in files):
                name = posixpath.relpath(path, _FILES)
                raise self._template.refuse(name, f"{name} cannot be both a file and a folder")
        return files

    def _read(self, name: str) -> str:
        path = posixpath.normpath(posixpath.join(_CODE, name))
        if path == f"{_CODE}/.env":
            return render_env(self._env)
        if path not in self._inline_files:
            raise InvalidArgumentError(_OUTSIDE)
        return self._inline_files[path]

    def _add_routes(self) -> None:
        routes: dict[str, list[str]] = {}
        addresses = set()
        for domain in self._template.domains:
            name = domain.service_name
            path = domain.path.rstrip("/")
            if name not in self._model["services"]:
                raise self._template.refuse(f'"{name}"', f"{COMPOSE_FILE} has no service {name}")
            host = self._values.expand(domain.host or DOMAIN, "domains.host")
            if domain.host in ("", DOMAIN) and (host, path) in addresses:
                host = make_subdomain(f"{name}-{domain.port}", host)
            addresses.add((host, path))
            self._hosts.add(host)
            port = self._values.expand(str(domain.port), "domains.port")
            self._routed_ports.setdefault(name, set()).add(port)
            routes.setdefault(name, []).append(f"{host}{path}:{port}")
        for name, texts in routes.items():
            labels = self._model["services"][name].setdefault("deploy", {}).setdefault("labels", {})
            labels.setdefault(ROUTE, ",".join(dict.fromkeys(texts)))
            if any(
                domain.strip_path and domain.service_name == name
                for domain in self._template.domains
            ):
                labels.setdefault(STRIP_PATH, "yes")

    def _replace_literals(self) -> None:
        """Put the user's values in place of the passwords that the Compose file has written out."""
        names = self._env.keys() & self._template.literals.keys()
        for service in self._model["services"].values():
            variables = service.get("environment", {})
            variables.update({name: self._env[name] for name in names & variables.keys()})

    def _convert_payload(self, section: str, name: str, payload: _Section) -> None:
        """Move the data of a secret or config into a file of the project."""
        at = self._loaded.place(section, name)
        file = payload.pop("file", None)
        variable = payload.pop("environment", None)
        content = payload.pop("content", None)
        if payload.get("external") or GENERATE in payload:
            return
        text = self._inline_files.get(file) if file else self._env.get(variable, content)
        if text is None:
            raise at.refusal(_OUTSIDE if file else "the template gives it no data")
        at.spend(text_steps(text))
        if secrets := find_marked(text):
            self._secrets_in_files[section, name] = secrets
            text = to_go_template(text)
            payload["template_driver"] = "golang"
        payload["file"] = f"{section}/{name}.txt"
        self._files[payload["file"]] = text

    def _convert_service(self, service: _Section, at: Place) -> None:
        if "build" in service:
            raise (at / "build").refusal("a template cannot build on your machine: name an image")
        if any(map(_SECCOMP_FILE.match, service.get("security_opt", ()))):
            raise (at / "security_opt").refusal(_OUTSIDE)
        extension_keys = [key for key in service if key.startswith("x-")]
        for key in ("develop", "profiles", *extension_keys):
            service.pop(key, None)
        policy = service.get("deploy", {}).get("restart_policy", {})
        if policy.get("condition") in ("always", "unless-stopped"):  # only Compose takes these
            policy["condition"] = "any"
        if service.get("logging", {}).get("options"):
            service["logging"].setdefault("driver", "json-file")  # a node's own may be remote
        problems = self._list_service_warnings(at.service, service)
        self._warnings += (str(at.refusal(text)) for text in problems)
        variables = service.pop("environment", {})
        converted = {
            # A variable without a value would take it from the client's environment.
            "environment": {
                name: self._use_https(name, text, at)
                for name, text in variables.items()
                if text is not None
            },
            # Templates write `ports: [5432]` for `expose`, and a swarm would open it on all nodes.
            "ports": [port for port in service.pop("ports", ()) if port.get("published")],
            "volumes": [
                mount
                for index, mount in enumerate(service.pop("volumes", ()))
                if not mount.pop("is_relative", False)
                or self._convert_mount(service, mount, at / "volumes" / index)
            ],
        }
        service.update({key: value for key, value in converted.items() if value})
        self._insert_secrets(service, at)

    def _list_service_warnings(self, name: str, service: _Section) -> Iterator[str]:
        match list(dict.fromkeys(self._list_dropped_ports(name, service))):
            case [port]:
                yield f"port {port} is not published: {_PUBLISH}"
            case [_, *_] as ports:
                yield f"the ports {', '.join(ports)} are not published: {_PUBLISH}"
        labels = service.get("labels", {}) | service.get("deploy", {}).get("labels", {})
        if any(re.match(r"traefik\.\w+\.routers\.", label) for label in labels):
            yield "its Traefik routers may have no effect: compare them with `swarmd route ls`"
        if labels.get(FOLLOW_IMAGE):
            yield f"{FOLLOW_IMAGE} lets the publisher of its image update it, with all its access"

    def _list_dropped_ports(self, name: str, service: _Section) -> Iterator[str]:
        """Yield the unpublished ports that deserve a warning.

        If the app has a route, the TCP ports of its other services count as internal.
        """
        routed = self._routed_ports.get(name, set())
        for port in service.get("ports", ()):
            protocol = port.get("protocol", "tcp")
            is_behind_other_service = self._hosts and not routed
            is_internal = str(port["target"]) in routed or is_behind_other_service
            if not port.get("published") and not (protocol == "tcp" and is_internal):
                yield f"{port['target']}/{protocol}"

    def _use_https(self, name: str, text: str, at: Place) -> str:
        """Correct the app's own URL, since its route redirects to HTTPS.

        Within a longer text the URL may tell a server how to listen, so that only gets a warning.
        """
        if not self._hosts or text in self._record.settings.values():
            return text
        if re.search(rf"\b{re.escape(name)}\b", self._record.override):
            return text
        url = rf"http://({'|'.join(map(re.escape, self._hosts))})(?::80)?(?![\w.:-])"
        text = re.sub(f"^{url}", r"https://\1", text)
        if re.search(url, text) or (text == "http" and _SCHEME_NAME.search(name)):
            problem = f"{name} says http, but routes use https: if links fail, use --override"
            self._warnings.append(str(at.refusal(problem)))
        return text

    def _convert_mount(self, service: _Section, mount: _Section, at: Place) -> bool:
        """Mount inline files, those with secrets as configs.  Return whether the mount remains."""
        source = posixpath.normpath(mount["source"])
        if not (is_within(source, _FILES) or is_within(source, _CODE)):
            raise at.refusal(f"{_OUTSIDE}, and this path leaves its folder")
        mount.pop("from_home", None)
        mount["source"] = f".{source.removeprefix(_ROOT)}"
        for path, text in self._inline_files.items():
            if not is_within(path, source):
                continue
            at.spend(text_steps(text))
            relative = posixpath.relpath(path, _ROOT)
            if not find_marked(text):
                self._files[relative] = text
                continue
            name = f"inline.{zlib.crc32(relative.encode()):08x}"
            payload = {"content": text}
            self._model["configs"][name] = payload
            self._convert_payload("configs", name, payload)
            target = posixpath.normpath(mount.get("target", "") + path.removeprefix(source))
            service.setdefault("configs", []).append({"source": name, "target": target})
        # If the mount is of a single file with secrets, a config has replaced it.
        return not find_marked(self._inline_files.get(source, ""))

    def _insert_secrets(self, service: _Section, at: Place) -> None:
        """Replace the markers that a node can fill in, and give the service those secrets."""
        names = {
            name
            for section in ("secrets", "configs")
            for reference in service.get(section, ())
            for name in self._secrets_in_files.get((section, reference.get("source")), ())
        }

        def insert(text: str, _path: Path) -> str:
            marked = find_marked(text)
            names.update(marked)
            return to_go_template(text) if marked else text

        for key in service.keys() & {"environment", "entrypoint", "command", "healthcheck"}:
            before = service[key]
            service[key] = _map_texts(service[key], insert)
            if key != "environment" and service[key] != before:
                service.setdefault("labels", {})[COMMAND_SECRETS] = "yes"
        for name in sorted(names):
            self._declare_secret(name, at)
            service.setdefault("secrets", []).append(name)

    def _declare_secret(self, name: str, at: Place) -> None:
        if name in self._secrets:
            return
        if name in self._model["secrets"] or name not in self._values.generators:
            raise at.refusal(f"the secret {name} must come from one variable alone: rename it")
        self._secrets.add(name)
        secret = {GENERATE: self._values.generators[name]}
        self._model["secrets"][name] = secret
        if key := get_key_name(secret):
            self._declare_secret(key, at)

    def _check_unmarked(self, text: str, path: Path) -> str:
        if names := find_marked(f"{path[-1]} {text}"):
            raise self._loaded.place(*path).refusal(
                f"the password {names[0]} would be visible here: replace this key with --override"
            )
        return text
