"""Computes shell completions for a partial command line.  Pure: names are fetched elsewhere.

It is read from what help shows: a command's arguments ("SERVICE [SERVICE...]") and its flags.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import click

from swarmd.cli.command import Command, LazyGroup

#: A flag's first word → whose names it takes; so `--network-rm` takes a network's.
_NAMED_BY_FLAG: Mapping[str, str] = {"network": "NETWORK", "secret": "SECRET", "config": "CONFIG"}
#: Flags that take a file.
_FILES = ("--compose-file", "--env-file", "--ca-cert", "--ca-key")
#: `("active", "pause", "drain")` and `(vip or dnsrr)` in a flag's help.
_CHOICES = re.compile(r'\(((?:"[\w-]+"(?:, )?){2,})\)|\((\w+) or (\w+)\)')


class Expected(NamedTuple):
    """What the next word may be."""

    #: word → what it does
    words: Mapping[str, str] = {}
    #: the kind of object whose names to offer, as in the help: "SERVICE", "NODE" …
    named: str = ""
    #: what comes behind such a name
    suffix: str = ""
    is_file: bool = False


class Typed(NamedTuple):
    """The parsed words of a command line before the one being completed."""

    command: click.Command
    #: its arguments, without flags
    arguments: Sequence[str] = ()
    #: the flag whose value comes next
    flag: click.Option | None = None
    #: of the daemon, if it is on the line
    host: str | None = None
    swarm: str | None = None


def read(root: LazyGroup, words: Sequence[str]) -> Typed | None:
    """Parse the finished words; None if they name an unknown command."""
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
            typed = typed._replace(flag=_awaiting(typed.command, word))
        elif isinstance(typed.command, LazyGroup):
            command = typed.command.get_command(click.Context(typed.command), word)
            if command is None:
                return None
            typed = Typed(command, host=typed.host, swarm=typed.swarm)
        else:
            typed = typed._replace(arguments=[*typed.arguments, word])
    return typed


def expected(typed: Typed, incomplete: str) -> Expected:
    """The possible completions of `incomplete`."""
    command = typed.command
    if typed.flag is not None:
        return _value(typed.flag)
    if isinstance(command, Command) and typed.arguments and not command.is_interspersed:
        return Expected(is_file=True)
    if incomplete.startswith("-"):
        return Expected(_flags(command))
    if isinstance(command, LazyGroup):
        return Expected(command.summaries())
    return _argument(command, len(typed.arguments)) if isinstance(command, Command) else Expected()


def _awaiting(command: click.Command, word: str) -> click.Option | None:
    """The flag, if its value is the next word."""
    for option in _options(command):
        if word in option.opts and not option.is_flag:
            return option
    return None


def _options(command: click.Command) -> list[click.Option]:
    params = command.get_params(click.Context(command))
    return [param for param in params if isinstance(param, click.Option)]


def _flags(command: click.Command) -> Mapping[str, str]:
    return {
        name: option.help or ""
        for option in _options(command)
        for name in option.opts
        if name.startswith("--")
    }


def _value(option: click.Option) -> Expected:
    name = max(option.opts, key=len)
    if name in _FILES:
        return Expected(is_file=True)
    choices = _CHOICES.search(option.help or "")
    if choices:
        return Expected(
            dict.fromkeys(re.findall(r"[\w-]{2,}", choices[0].replace(" or ", " ")), "")
        )
    return Expected(named=_NAMED_BY_FLAG.get(name.removeprefix("--").partition("-")[0], ""))


def _argument(command: Command, position: int) -> Expected:
    places = command.usage.split()
    if not places or (position >= len(places) and "..." not in command.usage):
        return Expected()
    place = places[min(position, len(places) - 1)].strip("[].()")
    name, equals, _ = place.partition("=")
    kinds = name.split("|")
    if "file" in kinds:
        return Expected(is_file=True)
    words = {kind: "" for kind in kinds if kind.islower()}
    is_new = command.name == "create"
    return Expected(words, "" if is_new else next(filter(str.isupper, kinds), ""), equals)
