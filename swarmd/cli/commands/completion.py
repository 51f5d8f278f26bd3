"""`swarmd completion`, and the answers that its scripts ask for at each press of the tab key.

The scripts are click's.  They call `swarmd` with the line so far in the environment.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping

import click
from click.shell_completion import CompletionItem, ShellComplete, get_completion_class

from swarmd.cli.command import COMPLETION_VARIABLE, LazyGroup, Session, UsageError, command
from swarmd.cli.completer import Expected, Typed, expected, read
from swarmd.cli.format.tables import Json
from swarmd.cli.swarm_choice import SWARM_OPTION, SWARM_VARIABLE, print_note
from swarmd.client.http import Client
from swarmd.client.named_swarms import DEFAULT, list_names, open_host
from swarmd.errors import SwarmError
from swarmd.model.names import NAMESPACE_LABEL

_SHELLS = ("bash", "zsh", "fish")
#: Longer nobody waits for a word.
_PATIENCE_S = 1.0
#: What a shell takes as it stands.  A node names itself: its name must not become a command.
_PLAIN = re.compile(r"[\w.:@-]+")

_NAMES: Mapping[str, tuple[str, Callable[[Json], str | None]]] = {
    "CONFIG": ("/configs", lambda config: config["Spec"]["Name"]),
    "NETWORK": ("/networks", lambda network: network["Name"]),
    "NODE": ("/nodes", lambda node: node["Description"]["Hostname"]),
    "SECRET": ("/secrets", lambda secret: secret["Spec"]["Name"]),
    "SERVICE": ("/services", lambda service: service["Spec"]["Name"]),
    "STACK": (
        "/services",
        lambda service: service["Spec"]["Labels"].get(NAMESPACE_LABEL),
    ),
}


@command("completion", "(bash|zsh|fish)", count=(1, 1))
def completion(session: Session, args: list[str]) -> None:
    """Print a script that completes commands, flags and names.

    bash:  swarmd completion bash > /etc/bash_completion.d/swarmd

    zsh:   swarmd completion zsh > "${fpath[1]}/_swarmd"

    fish:  swarmd completion fish > ~/.config/fish/completions/swarmd.fish
    """
    del session
    if args[0] not in _SHELLS:
        raise UsageError(f'unknown shell "{args[0]}": there are scripts for bash, zsh and fish', 1)
    click.echo(_shell(args[0], LazyGroup("swarmd", {}, "")).source(), nl=False)


def answer(root: LazyGroup, instruction: str) -> int:
    """Print the completions that a shell requested ("bash_complete"); returns the exit code."""
    shell = _shell(instruction.partition("_")[0], root)
    words, incomplete = shell.get_completion_args()
    for item in items(root, words, incomplete):
        click.echo(shell.format_completion(item))
    return 0


def items(root: LazyGroup, words: list[str], incomplete: str) -> "Iterable[CompletionItem[str]]":
    """The completions of `incomplete` after `words`."""
    # bash makes three words of --network=back, the others one.
    words = [word for word in words if word != "="]
    incomplete = incomplete.removeprefix("=")
    before = ""
    if incomplete.startswith("-") and "=" in incomplete:
        flag, _, incomplete = incomplete.partition("=")
        words = [*words, flag]
        before = f"{flag}="
    typed = read(root, words)
    if typed is None:
        return
    wanted = expected(typed, incomplete)
    if wanted.is_file:
        yield CompletionItem(incomplete, type="file")
    try:
        names = list_names() if typed.flag is SWARM_OPTION else _names(wanted, _find_host(typed))
    except (SwarmError, OSError):  # the command itself says what is wrong with its swarm
        names = []
    found = {**wanted.words, **dict.fromkeys(names, "")}
    for word, text in found.items():
        if word.startswith(incomplete) and word not in typed.arguments:
            yield CompletionItem(before + word, help=text or None)


def _find_host(typed: Typed) -> str:
    host = typed.host or (None if typed.swarm else os.environ.get("SWARMD_HOST"))
    return host or open_host(typed.swarm or os.environ.get(SWARM_VARIABLE) or DEFAULT, print_note)


def _names(wanted: Expected, host: str) -> list[str]:
    """Of what there is; none if the daemon is away, slow, or no manager's."""
    if wanted.named not in _NAMES or host.startswith("ssh://"):  # ssh may ask for a password
        return []
    where, name_of = _NAMES[wanted.named]
    try:
        found = [name_of(item) for item in Client(host, _PATIENCE_S).list(where)]
    except (SwarmError, OSError, ValueError, LookupError):
        return []
    return sorted({name + wanted.suffix for name in found if name and _PLAIN.fullmatch(name)})


def _shell(name: str, root: LazyGroup) -> ShellComplete:
    shell = get_completion_class(name)
    assert shell is not None
    return shell(root, {}, "swarmd", COMPLETION_VARIABLE)
