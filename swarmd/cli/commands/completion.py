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
#: Nobody waits longer than this for a completion.
_TIMEOUT_S = 1.0
#: Matches the words that a shell takes literally.  Other names are not offered, because a node
#: chooses its own name, and the shell must not run that name as a command.
_SHELL_SAFE = re.compile(r"[\w.:@-]+")

#: For each kind of argument, the API path that lists the objects, and how to get an object's name.
_NAME_SOURCES: Mapping[str, tuple[str, Callable[[Json], str | None]]] = {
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
    click.echo(_make_shell(args[0], LazyGroup("swarmd", {}, "")).source(), nl=False)


def answer(root: LazyGroup, instruction: str) -> int:
    """Print the completions that a shell requested ("bash_complete"); returns the exit code."""
    shell = _make_shell(instruction.partition("_")[0], root)
    words, incomplete = shell.get_completion_args()
    for item in items(root, words, incomplete):
        click.echo(shell.format_completion(item))
    return 0


def items(root: LazyGroup, words: list[str], incomplete: str) -> Iterable[CompletionItem[str]]:
    """Yield the completions of `incomplete` after `words`."""
    # bash splits --network=back into three words, while the other shells pass it as one.
    words = [word for word in words if word != "="]
    incomplete = incomplete.removeprefix("=")
    prefix = ""
    if incomplete.startswith("-") and "=" in incomplete:
        flag, _, incomplete = incomplete.partition("=")
        words = [*words, flag]
        prefix = f"{flag}="
    typed = read(root, words)
    if typed is None:
        return
    expectation = expected(typed, incomplete)
    if expectation.is_file:
        yield CompletionItem(incomplete, type="file")
    try:
        names = (
            list_names()
            if typed.flag is SWARM_OPTION
            else _fetch_names(expectation, _find_host(typed))
        )
    except SwarmError, OSError:  # the command itself says what is wrong with its swarm
        names = []
    help_by_word = {**expectation.words, **dict.fromkeys(names, "")}
    for word, text in help_by_word.items():
        if word.startswith(incomplete) and word not in typed.arguments:
            yield CompletionItem(prefix + word, help=text or None)


def _find_host(typed: Typed) -> str:
    """Return the daemon's address.  The flags typed so far override the environment."""
    if typed.host:
        return typed.host
    if not typed.swarm and (host := os.environ.get("SWARMD_HOST")):
        return host
    return open_host(typed.swarm or os.environ.get(SWARM_VARIABLE) or DEFAULT, print_note)


def _fetch_names(expectation: Expected, host: str) -> list[str]:
    """Return the names of existing objects, or none if the daemon is down, slow or no manager."""
    # A host behind ssh is not asked, because ssh may prompt for a password.
    if expectation.named not in _NAME_SOURCES or host.startswith("ssh://"):
        return []
    endpoint, get_name = _NAME_SOURCES[expectation.named]
    try:
        names = [get_name(item) for item in Client(host, _TIMEOUT_S).list(endpoint)]
    except SwarmError, OSError, ValueError, LookupError:
        return []
    return sorted(
        {name + expectation.suffix for name in names if name and _SHELL_SAFE.fullmatch(name)}
    )


def _make_shell(name: str, root: LazyGroup) -> ShellComplete:
    shell = get_completion_class(name)
    assert shell is not None
    return shell(root, {}, "swarmd", COMPLETION_VARIABLE)
