"""Computes shell completions for a partial command line.  Pure: names are fetched elsewhere.

The completions come from what the help shows: a command's usage ("SERVICE [SERVICE...]") and flags.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import click

from swarmd.cli.command import Command, LazyGroup

#: The kind of object that a flag takes, by the flag's first word: `--network-rm` takes a network.
_NAMED_BY_FLAG: Mapping[str, str] = {"network": "NETWORK", "secret": "SECRET", "config": "CONFIG"}
#: Flags that take a file.
_FILES = ("--compose-file", "--env-file", "--ca-cert", "--ca-key", "--package")
#: `("active", "pause", "drain")` and `(vip or dnsrr)` in a flag's help.
_CHOICES = re.compile(r'\(((?:"[\w-]+"(?:, )?){2,})\)|\((\w+) or (\w+)\)')


class Expected(NamedTuple):
    """What the next word may be."""

    #: The fixed words, each with its description.
    words: Mapping[str, str] = {}
    #: The kind of object whose names to offer, as in the help: "SERVICE", "NODE" and so on.
    named: str = ""
    #: The text to append to such a name.
    suffix: str = ""
    is_file: bool = False


class Typed(NamedTuple):
    """The parsed words of a command line before the one being completed."""

    command: click.Command
    #: The command's arguments, without flags.
    arguments: Sequence[str] = ()
    #: The flag whose value comes next.
    flag: click.Option | None = None
    #: The value of `--host`, if it is on the line.
    host: str | None = None
    swarm: str | None = None


def read(root: LazyGroup, words: Sequence[str]) -> Typed | None:
    """Parse the finished words, or return None if they name an unknown command."""
    typed = Typed(root)
    for word in words:
        if typed.flag is not None:
            root_flags = typed.flag.opts if typed.command is root else ()
            typed = typed._replace(
                flag=None,
                host=word if "--host" in root_flags else typed.host,
                swarm=word if "--swarm" in root_flags else typed.swarm,
            )
        elif word.startswith("-"):
            typed = typed._replace(flag=_find_value_flag(typed.command, word))
        elif isinstance(typed.command, LazyGroup):
            command = typed.command.get_command(click.Context(typed.command), word)
            if command is None:
                return None
            typed = Typed(command, host=typed.host, swarm=typed.swarm)
        else:
            typed = typed._replace(arguments=[*typed.arguments, word])
    return typed


def expected(typed: Typed, incomplete: str) -> Expected:
    """Return the possible completions of `incomplete`, the word that the user is typing."""
    command = typed.command
    if typed.flag is not None:
        return _complete_value(typed.flag)
    if isinstance(command, Command) and typed.arguments and not command.is_interspersed:
        return Expected(is_file=True)
    if incomplete.startswith("-"):
        return Expected(_list_flags(command))
    if isinstance(command, LazyGroup):
        return Expected(command.summaries())
    if isinstance(command, Command):
        return _complete_argument(command, len(typed.arguments))
    return Expected()


def _find_value_flag(command: click.Command, word: str) -> click.Option | None:
    """Return the flag that `word` names, if that flag takes the next word as its value."""
    for option in _list_options(command):
        if word in option.opts and not option.is_flag:
            return option
    return None


def _list_options(command: click.Command) -> list[click.Option]:
    params = command.get_params(click.Context(command))
    return [param for param in params if isinstance(param, click.Option)]


def _list_flags(command: click.Command) -> Mapping[str, str]:
    return {
        name: option.help or ""
        for option in _list_options(command)
        for name in option.opts
        if name.startswith("--")
    }


def _complete_value(option: click.Option) -> Expected:
    name = max(option.opts, key=len)
    if name in _FILES or isinstance(option.type, click.Path):
        return Expected(is_file=True)
    choices = _CHOICES.search(option.help or "")
    if choices:
        words = re.findall(r"[\w-]{2,}", choices[0].replace(" or ", " "))
        return Expected(dict.fromkeys(words, ""))
    first_word = name.removeprefix("--").partition("-")[0]
    return Expected(named=_NAMED_BY_FLAG.get(first_word, ""))


def _complete_argument(command: Command, position: int) -> Expected:
    """Complete an argument by its placeholder in the usage, such as `SERVICE=REPLICAS`.

    A placeholder's lower-case alternatives are literal words.  An upper-case one is a kind of object.
    """
    placeholders = command.usage.split()
    if not placeholders or (position >= len(placeholders) and "..." not in command.usage):
        return Expected()
    placeholder = placeholders[min(position, len(placeholders) - 1)].strip("[].()")
    name, equals, _ = placeholder.partition("=")
    alternatives = name.split("|")
    if "file" in alternatives:
        return Expected(is_file=True)
    words = {word: "" for word in alternatives if word.islower()}
    if command.name == "create":  # The names of existing objects are of no use for a new one.
        return Expected(words, suffix=equals)
    object_kind = next(filter(str.isupper, alternatives), "")
    return Expected(words, named=object_kind, suffix=equals)
