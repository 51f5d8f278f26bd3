"""The credentials of the backups, and the messages that change the bucket's keys.

The credentials are a text with the password of the restic repository and the keys of its S3 bucket.
The swarm keeps that text as a secret.  The user keeps it in a file, with which a lost swarm can be
rebuilt from its backups.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line, quote_word

PASSWORD = "RESTIC_PASSWORD"  # noqa: S105  a name
KEY_ID = "AWS_ACCESS_KEY_ID"
SESSION_TOKEN = "AWS_SESSION_TOKEN"  # noqa: S105  a name
REGION = "AWS_DEFAULT_REGION"
#: The keys without the session token, which only temporary keys have.
LASTING_KEYS = (KEY_ID, "AWS_SECRET_ACCESS_KEY")
#: These are issued together, and so are replaced together.
_KEYS = (*LASTING_KEYS, SESSION_TOKEN)
#: A probe's 403 has no text, so these causes look like refused keys.
OTHER_REFUSALS = "A wrong clock, or a cap on the bucket's requests or size, is refused alike"
#: Only these variables are allowed, because another could make restic run a program.
_VARIABLES = (PASSWORD, *_KEYS, REGION)
#: A worker gets a password that is derived from this one, and could brute-force a short original.
_MIN_PASSWORD_CHARS = 20
_SHOWN_KEY_CHARS = 4
_ASSIGNMENT = re.compile(r"(?:export\s+)?([A-Z][A-Z0-9]*_[A-Z0-9_]+)\s*=\s*(.*)")
_QUOTED = re.compile(r"""(["'])(.*)\1""")
#: Matches restic's error for refused keys, which names its request and quotes the server.  The
#: error of a database that denies a dump has no such prefix.
_REFUSAL = re.compile(
    r"\b(?:Stat|client\.\w+): [^:]*"
    r"(?i:access ?key|signature|access denied|forbidden|unauthorized|token|key .* not valid|\b40[13]\b)"
)


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class KeyDigests(_Message, frozen=True, kw_only=True):
    """The digests of a client's keys and of its whole file, from `digest_credentials`."""

    keys: str = ""
    file: str = ""

    def __repr__(self) -> str:
        return "KeyDigests(...)"


class KeyComparison(_Message, frozen=True, kw_only=True):
    """How a client's credentials compare with the swarm's secret."""

    has_same_keys: bool = False
    is_file_current: bool = False
    #: the id of the swarm's current key, as `abbreviate_key` shortens it
    key_id: str = ""
    secret_name: str = ""


class NewKeys(_Message, frozen=True, kw_only=True):
    """New keys for the swarm's current location.  If there are none, the current keys stay."""

    location: str = ""
    keys: Mapping[str, str] = {}

    def __repr__(self) -> str:
        return f"NewKeys({self.location})"


def read_credentials(data: bytes, what: str) -> dict[str, str]:
    """Parse lines of `NAME=value`, or a bare password.  Raises InvalidArgumentError.

    Values are literal, except that quotes around them are removed.  No error quotes the text.
    """
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = None
    if text is None or "\0" in text:
        raise InvalidArgumentError(f"{what} is not UTF-8 text: save {PASSWORD}=… as UTF-8")
    lines = [line.strip() for line in text.strip().split("\n")]
    is_bare = len(lines) == 1 and not _ASSIGNMENT.fullmatch(lines[0])
    variables = {PASSWORD: lines[0]} if is_bare else dict(_parse_assignments(lines, what))
    if len(variables.get(PASSWORD, "")) < _MIN_PASSWORD_CHARS:
        raise InvalidArgumentError(
            f"{what} needs a {PASSWORD} of at least {_MIN_PASSWORD_CHARS} characters: make one with "
            "`openssl rand -hex 32`, and keep a copy outside the swarm"
        )
    return variables


def _parse_assignments(lines: Sequence[str], source: str) -> Iterator[tuple[str, str]]:
    for number, line in enumerate(lines, 1):
        if not line or line.startswith("#"):
            continue
        match = _ASSIGNMENT.fullmatch(line)
        if match is None or match[1] not in _VARIABLES:
            raise InvalidArgumentError(
                f"line {number} of {source}: write NAME=value, with one of {', '.join(_VARIABLES)}"
            )
        quoted = _QUOTED.fullmatch(match[2])
        yield match[1], quoted[2] if quoted else match[2]


def format_credentials(location: str, variables: Mapping[str, str]) -> str:
    """Return the text from which `read_credentials` reads these variables."""
    lines = [f"# Opens the backups at {one_line(location)}\n"]
    for name, text in variables.items():
        needs_quotes = text != text.strip() or _QUOTED.fullmatch(text)
        lines.append(f'{name}="{text}"\n' if needs_quotes else f"{name}={text}\n")
    return "".join(lines)


def select_keys(credentials: Mapping[str, str]) -> dict[str, str]:
    """Return the bucket's keys among the variables."""
    return {name: credentials[name] for name in _KEYS if name in credentials}


def replace_keys(credentials: Mapping[str, str], keys: Mapping[str, str]) -> dict[str, str]:
    """Return the credentials with other keys, if any are given.

    The password and the region stay.  Raises InvalidArgumentError.
    """
    if not keys:
        return dict(credentials)
    unknown_names = keys.keys() - set(_KEYS)
    has_required_keys = all(keys.get(name) for name in LASTING_KEYS)
    if unknown_names or not has_required_keys:
        raise InvalidArgumentError(
            f"name {' and '.join(LASTING_KEYS)}, and at most {SESSION_TOKEN}"
        )
    for name, text in keys.items():
        if not text.isprintable():
            raise InvalidArgumentError(f"{name} has a line break or the like: copy it again")
    without_keys = {name: text for name, text in credentials.items() if name not in _KEYS}
    return {**without_keys, **keys}


def digest_credentials(variables: Mapping[str, str]) -> str:
    """Return a digest by which two sides compare their variables without sending them."""
    return hashlib.sha256(ascii(sorted(variables.items())).encode()).hexdigest()


def abbreviate_key(credentials: Mapping[str, str]) -> str:
    """Return the end of the key's id, or "".

    The rest is hidden, because a user may have put the secret into that variable by mistake.
    """
    key_id = credentials.get(KEY_ID, "")
    return f"…{key_id[-_SHOWN_KEY_CHARS:]}" if key_id else ""


def is_key_refusal(location: str, problem: str) -> bool:
    """Whether restic's error means that the bucket refuses the keys."""
    return location.startswith("s3:") and _REFUSAL.search(problem) is not None


def format_key_command(location: str) -> str:
    """Return the command that gives the swarm the keys in its environment, from any folder."""
    return f"swarmd protect --backup-to {quote_word(location)}"


def add_key_advice(location: str, problem: str) -> str:
    """Return the repository's problem, with advice added if refused keys are the cause."""
    if not is_key_refusal(location, problem):
        return problem
    return (
        f"{problem.rstrip('.')}. {OTHER_REFUSALS}. To give the swarm new keys, "
        f"export {' and '.join(LASTING_KEYS)}, and run `{format_key_command(location)}`"
    )
