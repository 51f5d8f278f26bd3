"""Opens the project in a fetched commit.

The project has no access to the files, the variables or the engine of the machine that fetched it.
"""

import contextlib
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from swarmd import compose
from swarmd.client.files import text
from swarmd.client.http import Json
from swarmd.compose.project.mounts import find_uses
from swarmd.compose.project.trees import mount_devices
from swarmd.compose.reading.envfile import EMPTIED_NOTE, parse_as_compose
from swarmd.compose.reading.interpolate import UNSET_NOTE
from swarmd.deploy.planner._builds import replace_builds
from swarmd.deploy.project import Asked, NoProjectError, Project, confine, find, normalize_name
from swarmd.errors import InvalidArgumentError

#: Shorter values, such as 1 or true, are not masked, because they occur in messages by chance.
_MIN_MASKED_CHARS = 6
#: Matches suggested commands and grants.  They are not masked, because they must work as printed.
_ADVICE = r"(`swarmd [^`]*`|(?m:^ *swarmd .*)|the grant \S+)"


def name_project(url: str, given: str) -> str:
    """Return the given project name, or else the repository's name.

    The commit's own files never choose the name, and so cannot deploy to another stack.
    """
    name = given or normalize_name(re.split("[/:]", url.rstrip("/"))[-1].removesuffix(".git"))
    if not name or name != normalize_name(name):
        raise InvalidArgumentError(
            "name the project with --project-name, in lowercase letters, digits, - and _"
        )
    return name


def open_checkout(root: Path, asked: Asked, variables: str) -> Project:
    """Find the project, by paths that are relative to `root`.  `variables` are added to its `.env`.

    Raises InvalidArgumentError or OSError.
    """
    root = root.resolve()
    dotenv = None
    with contextlib.chdir(root):
        directory = asked.directory or (str(Path(asked.files[0]).parent) if asked.files else ".")
        folder = Path(confine(root, directory)).resolve()
        if variables:
            dotenv = Path(confine(root, str(folder / ".env"))).resolve()
            committed_text = text(str(dotenv)) if dotenv.exists() else ""
            dotenv.write_text(f"{committed_text}\n{variables}", encoding="utf-8")
            dotenv.chmod(0o644)
        try:
            project = find(replace(asked, env_files=()), {"PWD": str(folder)}, _refuse, root=root)
        except NoProjectError:
            raise NoProjectError("the commit has no compose.yaml: name one with --file") from None
    confine(root, str(project.folder))
    return _Checkout(
        name=project.name,
        folder=project.folder,
        texts=project.texts,
        variables=project.variables,
        root=root,
        private_file=dotenv,
        private_variables=variables,
    )


def mask_variables(message: str, variables: str) -> str:
    """Replace the values of the variables in a message by their names.

    `variables` is text in the format of a `.env`.  Refusals and warnings are stored, and sent out
    as notifications, so they must not quote these values.
    """
    parts = re.split(_ADVICE, message)  # the even parts are prose, the odd ones advice
    with contextlib.suppress(InvalidArgumentError):  # unparsable variables were never used
        values = parse_as_compose(variables, {}, name=".env", warn=lambda _: None)
        for name, value in sorted(values.items(), key=lambda item: -len(item[1])):
            if len(value) >= _MIN_MASKED_CHARS:
                parts[::2] = [part.replace(value, f"(the value of {name})") for part in parts[::2]]
    return "".join(parts)


def _refuse(warning: str) -> None:
    raise InvalidArgumentError(warning)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Checkout(Project):
    #: The path of the `.env` if variables were added to it, and otherwise None.
    private_file: Path | None
    private_variables: str = field(default="", repr=False)

    def mask(self, message: str) -> str:
        """See `mask_variables`."""
        return mask_variables(message, self.private_variables)

    def load(
        self, profiles: Sequence[str] = (), named: Sequence[str] = ()
    ) -> tuple[compose.Loaded, list[Json]]:
        """Load as `Project.load` does, but without builds.

        Refuse unset variables and unsafe mounts.
        """
        loaded, files = Project.load(self, profiles, named)
        _check_variables(loaded)
        for path, uses in find_uses(mount_devices(loaded)).items():
            try:
                self._check_mount(Path(confine(self.root, path)).resolve())
            except InvalidArgumentError as error:
                raise uses[0].at.refusal(str(error)) from error
        return _drop_builds(loaded), files

    def is_private(self, path: str, /) -> bool:
        """Return whether the path is the `.env` with the given variables, or a link to it."""
        return self.private_file is not None and (self.folder / path).resolve() == self.private_file

    def _check_mount(self, source: Path) -> None:
        if self.private_file and source in self.private_file.parents:
            raise InvalidArgumentError(
                "this folder has the .env with the given variables, which the service might "
                "publish: mount only the files and subfolders that it needs"
            )
        nearest_existing = next(path for path in (source, *source.parents) if path.exists())
        for path in (nearest_existing, *source.rglob("*")):
            if path.is_file():
                confine(self.root, str(path))
            elif path.is_dir() and not any(path.iterdir()):  # only a submodule is empty in git
                raise InvalidArgumentError(
                    f"{path.name} is a submodule, which is not fetched: commit its files, or copy "
                    "them into the image"
                )


def _check_variables(loaded: compose.Loaded) -> None:
    """Refuse unset variables, so that an empty password is never deployed."""
    for note in loaded.notes:
        if note.text.endswith(EMPTIED_NOTE):
            _refuse(note.text)
        if note.text.endswith(UNSET_NOTE):
            raise InvalidArgumentError(
                f"{note.file}:{note.line}: {note.text.removesuffix(UNSET_NOTE)}is not set, and a "
                "commit gets neither your variables nor an untracked .env. Give them with "
                "--env-file, or with --env-secret if you follow a branch; or write ${NAME:-}"
            )


def _drop_builds(loaded: compose.Loaded) -> compose.Loaded:
    images = {}
    for name, service in loaded.written["services"].items():
        if "build" not in service:
            continue
        if not service.get("image") or service.get("pull_policy") == "build":
            raise loaded.place("services", name, "build").refusal(
                "nothing is built from git: push the image to a registry, and name it in `image`, "
                "without `pull_policy: build`"
            )
        images[name] = service["image"]
    return replace_builds(loaded, images)
