"""Writes a converted template into a folder, as a Compose project."""

import copy
import os
import re
from collections.abc import Mapping
from pathlib import Path

from swarmd.apps.convert import Converted, render, render_env
from swarmd.apps.secrets import expand_go_template
from swarmd.compose.generated import GENERATE, convert_generator
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import COMMAND_SECRETS
from swarmd.model.generators import JwtGenerator, parse_generator

PROJECT_FILE = "compose.yaml"


def export_for_swarm(
    project: Converted, stack: str, passwords: Mapping[str, str], folder: Path
) -> None:
    """Write a project whose passwords the swarm generates, or has already."""
    secrets = project.model["secrets"] | {name: {"environment": name} for name in passwords}
    text = render({"name": stack, **project.model, "secrets": secrets})
    _write_project(folder, {**project.files, PROJECT_FILE: text}, passwords)


def export_plain(
    project: Converted, stack: str, passwords: Mapping[str, str], folder: Path
) -> None:
    """Write a project that Docker Compose takes too, with new passwords in its `.env`."""
    model = copy.deepcopy(project.model)
    files = dict(project.files)
    variables = _Variables(project, passwords)
    for section in ("secrets", "configs"):
        for name, payload in model[section].items():
            if payload.pop(GENERATE, None):
                payload["environment"] = variables.add(name, variables.get_secret(name))
            elif "file" in payload and payload.pop("template_driver", None):
                text = variables.expand(files.pop(payload.pop("file")))
                payload["environment"] = variables.add(name, text)
    for name in project.secrets:
        del model["secrets"][name]
    for service in model["services"].values():
        service.get("labels", {}).pop(COMMAND_SECRETS, None)
        if remaining_secrets := [
            item for item in service.pop("secrets", ()) if item not in project.secrets
        ]:
            service["secrets"] = remaining_secrets
    files[PROJECT_FILE] = render({"name": stack, **model}, variables.insert)
    _write_project(folder, files, variables.env)


class _Variables:
    """Generates the secrets of a plain project, and collects them for its `.env`."""

    def __init__(self, project: Converted, passwords: Mapping[str, str]) -> None:
        self._project = project
        self._secrets = dict(passwords)
        self.env: dict[str, str] = {}
        for name in project.secrets:
            self.get_secret(name)

    def get_secret(self, name: str) -> str:
        if name not in self._secrets:
            declared = self._project.model["secrets"]
            keys = {key: key for key in declared if GENERATE in declared[key]}
            at = self._project.original.place("secrets", name)
            generator = parse_generator(convert_generator(declared[name][GENERATE], keys, at))
            if isinstance(generator, JwtGenerator):
                value = generator.sign(self.get_secret(generator.key_name).encode())
            else:
                value = generator.generate(os.urandom)
            self._secrets[name] = value.decode()
        return self._secrets[name]

    def add(self, name: str, value: str) -> str:
        """Return the name of a variable that has the value."""
        variable = f"SECRET_{re.sub('[^A-Z0-9]', '_', name.upper())}"
        while self.env.setdefault(variable, value) != value:
            variable += "_"
        return variable

    def insert(self, text: str) -> str:
        """Replace the secrets in a text with variables."""
        return expand_go_template(
            text, self._secrets, lambda name, value: f"${{{self.add(name, value)}}}"
        )

    def expand(self, text: str) -> str:
        """Replace the secrets in a text with their values."""
        return expand_go_template(text, self._secrets, lambda _, value: value)


def _write_project(folder: Path, files: Mapping[str, str], env: Mapping[str, str]) -> None:
    if folder.exists() and any(folder.iterdir()):
        raise InvalidArgumentError(f"{folder} is not empty: name a new folder")
    folder.mkdir(parents=True, exist_ok=True)
    write_files(folder, files)
    if env:
        (folder / ".env").touch(0o600)
        (folder / ".env").write_bytes(render_env(env).encode())


def write_files(folder: Path, files: Mapping[str, str]) -> None:
    """Write files with fixed modes.  Containers see these modes, so the umask must not apply."""
    for name, text in files.items():
        for parent in reversed(Path(name).parents[:-1]):
            (folder / parent).mkdir(exist_ok=True)
            (folder / parent).chmod(0o755)
        (folder / name).write_bytes(text.encode())
        (folder / name).chmod(0o644)
