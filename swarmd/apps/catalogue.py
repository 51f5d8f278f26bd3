"""Finds templates in a folder or a git repository, and caches those of a repository."""

import contextlib
import difflib
import hashlib
import os
import re
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from swarmd.deploy import git
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.caches import get_cache_folder
from swarmd.lib.large_files import choose_large_temp_dir
from swarmd.lib.printable import one_line, quote_word

TEMPLATE_FILE = "template.toml"
COMPOSE_FILE = "docker-compose.yml"
_META_FILE = "meta.json"
_MAX_FILE_BYTES = 1 << 20
_MAX_CATALOGUE_BYTES = 64 << 20
_CACHE_LIFETIME_S = 24 * 3600
_GIT_URL = re.compile(r"\w+://|[\w.-]+@[\w.-]+:")


class Meta(msgspec.Struct, frozen=True):
    """What a template says about itself."""

    name: str = ""
    version: str = ""
    description: str = ""
    tags: tuple[str, ...] = ()


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """The unparsed files of one template."""

    name: str
    #: an absolute path or `URL[#REF]`, without credentials
    source: str
    #: empty for a folder
    commit: str = ""
    meta: Meta = Meta()
    template_text: str = ""
    compose_text: str = ""
    #: why the files cannot be read
    problem: str = ""

    @property
    def digest(self) -> str:
        """A hash of the texts of the template and its Compose file."""
        texts = msgspec.json.encode([self.template_text, self.compose_text])
        return hashlib.sha256(texts).hexdigest()


def search(source: str, words: Sequence[str], *, refresh: bool = False) -> list[Entry]:
    """List the templates that mention all words, first those that have them in their name."""

    def has_words(*texts: str) -> bool:
        text = " ".join(texts).casefold()
        return all(word.casefold() in text for word in words)

    matches = (
        entry
        for entry in _list_entries(source, refresh=refresh)
        if has_words(entry.name, entry.meta.name, entry.meta.description, *entry.meta.tags)
    )
    return sorted(matches, key=lambda entry: (not has_words(entry.name), entry.name))


def find(source: str, name: str, *, refresh: bool = False) -> Entry:
    """Find a template by its name.  Raises InvalidArgumentError."""
    entries = {entry.name: entry for entry in reversed(_list_entries(source, refresh=refresh))}
    if name not in entries:
        similar = difflib.get_close_matches(name, entries, n=1)
        advice = f"did you mean {similar[0]}?" if similar else "`swarmd app search` lists the names"
        raise InvalidArgumentError(f"{git.redact(source)} has no template {name}: {advice}")
    return entries[name]


def confirm_source(remembered: str, default: str) -> str:
    """Return the catalogue that a stack names, if this user has chosen it before.

    Anyone who may deploy the stack can change that name, but the catalogue would be read with this
    user's credentials.  So it is trusted only if it is the default, or is in this user's cache.
    """
    if default and _normalize(default) == remembered:
        return default
    if not _get_cache_path(remembered).exists():
        raise PreconditionError(
            "the app names a catalogue that you have not used on this machine. If it is the right "
            f"one, add --catalogue {one_line(quote_word(remembered))}"
        )
    return remembered


def _normalize(source: str) -> str:
    return git.redact(source) if _GIT_URL.match(source) else str(Path(source).resolve())


def _get_cache_path(source: str) -> Path:
    key = hashlib.sha256(os.fsencode(_normalize(source))).hexdigest()
    return get_cache_folder() / "catalogues" / f"{key}.json"


def _list_entries(source: str, *, refresh: bool) -> list[Entry]:
    cache = _get_cache_path(source)
    if not _GIT_URL.match(source):
        entries = _read_folder(Path(source).resolve(), _normalize(source), "")
        _write_cache(cache, [])  # only for `confirm_source`
        return entries
    with contextlib.suppress(OSError, msgspec.DecodeError):
        age = time.time() - cache.stat().st_mtime  # noqa: TID251 - a client has no Clock
        if not refresh and 0 <= age < _CACHE_LIFETIME_S:
            return msgspec.json.decode(cache.read_bytes(), type=list[Entry])
    entries = _fetch(source)
    _write_cache(cache, entries)
    return entries


def _write_cache(cache: Path, entries: list[Entry]) -> None:
    with contextlib.suppress(OSError):  # a read-only home only costs time
        cache.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=cache.parent, delete=False) as file:
            file.write(msgspec.json.encode(entries))
        Path(file.name).replace(cache)


def _fetch(source: str) -> list[Entry]:
    url, _, ref = source.partition("#")
    with tempfile.TemporaryDirectory(
        prefix="swarmd-catalogue-", dir=choose_large_temp_dir()
    ) as parent:
        # A repository that is a single template gives it its name.
        folder = Path(parent, Path(git.redact(url)).stem.strip("."))
        commit = git.fetch(url, ref or "HEAD", folder)
        return _read_folder(folder, git.redact(source), commit)


def _read_folder(root: Path, source: str, commit: str) -> list[Entry]:
    parent = root / "blueprints" if _is_folder(root / "blueprints") else root
    children = sorted(filter(_is_folder, parent.iterdir())) if parent.is_dir() else []
    entries = []
    size = 0
    for folder in (root, *children):
        if folder.name.isprintable() and os.path.lexists(folder / TEMPLATE_FILE):
            entry = _read_entry(folder, Entry(name=folder.name, source=source, commit=commit))
            entries.append(entry)
            size += len(msgspec.json.encode(entry))
        if size > _MAX_CATALOGUE_BYTES:
            raise InvalidArgumentError(
                f"{source} has over {_MAX_CATALOGUE_BYTES >> 20} MiB of templates: split it"
            )
    if not entries:
        raise InvalidArgumentError(
            f"{source} has no folder with a {TEMPLATE_FILE}: check the address"
        )
    return entries


def _is_folder(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _read_entry(folder: Path, entry: Entry) -> Entry:
    """Fill in the entry.  One broken template must not spoil its catalogue."""
    try:
        meta = _read_text(folder / _META_FILE) if os.path.lexists(folder / _META_FILE) else "{}"
        return msgspec.structs.replace(
            entry,
            meta=msgspec.json.decode(meta, type=Meta),
            template_text=_read_text(folder / TEMPLATE_FILE),
            compose_text=_read_text(folder / COMPOSE_FILE),
        )
    except (msgspec.DecodeError, RecursionError) as error:
        problem = f"{_META_FILE}: {error}"
    except InvalidArgumentError as error:
        problem = str(error)
    return msgspec.structs.replace(entry, problem=f"{entry.name}/{problem}")


def _read_text(path: Path) -> str:
    if path.is_symlink() or not path.is_file():
        raise InvalidArgumentError(f"{path.name} must exist as a regular file, and not as a link")
    if path.stat().st_size > _MAX_FILE_BYTES:
        raise InvalidArgumentError(f"{path.name} may have at most {_MAX_FILE_BYTES >> 20} MiB")
    try:
        return path.read_bytes().decode("utf-8-sig")
    except UnicodeDecodeError:
        raise InvalidArgumentError(f"{path.name} must be UTF-8 text: save it as UTF-8") from None
