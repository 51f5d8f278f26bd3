"""click commands that read their arguments as the docker CLI does, and fail as it does.

Docker's users type forms that click parses differently: `--detach=false`, `-dq`, `-p80:80`, and
options after arguments, except after an IMAGE.  So a `Command` splits its arguments by pflag's
rules and passes the values to click's parameters, which convert, document and complete them.
Positional arguments are not click parameters: a command declares their number, and gets them as its
first argument.

Exit codes: 125 for a flag that is not understood, 1 for everything else (`UsageError`).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from importlib import import_module
from typing import Any

import click
from click.core import ParameterSource

from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import quote_word
from swarmd.old_errors import drop_rpc_prefix
lazy from swarmd.cli import suggestions
lazy from swarmd.cli.help.page import write_sections
lazy from swarmd.client.http import Client
lazy from swarmd.compose.pin import Pin

#: The environment variable by which a shell requests completions.
COMPLETION_VARIABLE = "_SWARMD_COMPLETE"
#: The key under which a context's `meta` holds the command's arguments as they were typed.
TYPED = "swarmd.typed"

#: The errors of these groups are Docker's, word for word, because scripts match them.
_DOCKER_GROUPS = frozenset({"config", "network", "node", "secret", "service", "stack", "swarm"})
_WITHOUT_LEADER = NextStep("see which managers are missing, and how to go on", ("swarmd", "status"))

_TRUE = ("1", "t", "T", "true", "TRUE", "True")
_FALSE = ("0", "f", "F", "false", "FALSE", "False")

#: The Compose flags that select a project, by the names of their click parameters.
_PROJECT_FLAGS = {
    "file": "-f",
    "project_name": "-p",
    "env_file": "--env-file",
    "project_directory": "--project-directory",
    "profile": "--profile",
}


class UsageError(InvalidArgumentError):
    """A command line that cannot be run.

    Attributes:
        exit_code: 125 for flags, 1 for arguments, as docker has it.
    """

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class SeveralError(SwarmError):
    """Several operations failed; the message has a line for each."""

    def __init__(self, problems: Sequence[object]) -> None:
        super().__init__("\n".join(map(str, problems)))
        if problems and isinstance(last := problems[-1], SwarmError):
            self.__cause__ = last  # the message ends with this error, so `advice` uses its steps


class Session:
    """The context of every command: the daemon's address, and a client for it."""

    def __init__(self, host: str, client: Client | None = None) -> None:
        #: The daemon's address, in the form of `--host`.
        self.host = host
        #: The name of the swarm, or an empty string if a host was named instead.
        self.swarm = ""
        self._given_client = client
        #: Compose's flags that were given before the verb, by their parameters' names.
        self.project_flags: Mapping[str, Any] = {}

    @cached_property
    def client(self) -> Client:
        """The daemon's client, imported on first use so that `--help` stays fast."""
        if self._given_client is not None:
            return self._given_client
        return Client(self.host)

    def pin_host(self) -> None:
        """Forbid falling back to another manager, because the command acts on the host itself."""

    def keep_swarm(self) -> None:
        """Stay with this swarm: if the project is pinned to another, fail instead of switching.

        A project's files may pin it to a swarm by name.  This is for commands whose user has not
        seen those files.
        """

    def follow_pin(self, pin: Pin | None) -> None:
        """Switch to the swarm that the project is pinned to.  Raises SwarmError.

        A `client` that was taken earlier still talks to the former swarm. Only the command line's
        session switches, because a program that makes its own session has chosen the host.
        """

    def split(self, pin: Pin | None) -> list[Session]:
        """Like `follow_pin`, but return a session for each swarm if the pin names several."""
        del pin
        return [self]


class Command(click.Command):
    """A leaf command.

    Attributes:
        usage: the arguments as help shows them: "SERVICE [SERVICE...]".
        count: least and greatest number of arguments; None = any number.
        is_interspersed: options may follow arguments.
    """

    usage = ""
    count: tuple[int, int | None] = (0, 0)
    is_interspersed = True
    aliases: tuple[str, ...] = ()

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Fill `ctx.params` and `ctx.args`.

        Raises:
            UsageError: an unknown flag, a bad value, a wrong number of arguments.
        """
        ctx.meta[TYPED] = list(args)
        ctx.allow_extra_args = True  # counted below, in Docker's words
        try:
            rest = super().parse_args(ctx, args)
        except UsageError as failure:
            raise UsageError(
                f"{failure}\n\n{self._format_usage_hint(ctx)}", failure.exit_code
            ) from failure
        except click.BadParameter as error:
            raise UsageError(
                f"{_describe_bad_parameter(error)}\n\n{self._format_usage_hint(ctx)}", 125
            ) from error
        self._check_count(ctx, rest)
        return rest

    def make_parser(self, ctx: click.Context) -> _Parser:  # type: ignore[override]  # all that click calls is there
        """Return a parser that follows the rules of Go's pflag instead of click's."""
        return _Parser(self.get_params(ctx), is_interspersed=self.is_interspersed)

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        """Return the options and arguments for the usage line."""
        pieces = ["[OPTIONS]"] if len(self.get_params(ctx)) > 1 else []
        return [*pieces, self.usage] if self.usage else pieces

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the examples, and the flags under their headings."""
        _write_help(ctx, formatter, {})

    def invoke(self, ctx: click.Context) -> Any:
        """Call the command's function with the session, the arguments, and the flags by name."""
        assert self.callback is not None
        if _takes_project_flags(ctx):
            _merge_project_flags(ctx)
        try:
            return ctx.invoke(self.callback, ctx.obj, ctx.args, **ctx.params)
        except SwarmError as error:
            cause, steps = error.advice
            if error.code is ErrorCode.NO_LEADER and not steps and self.name != "status":
                steps = [_WITHOUT_LEADER]
            # With --git, the project's flags name files of the commit, which are not in this folder.
            if steps and not ctx.params.get("git"):
                flags = dict(ctx.obj.project_flags)
                if _takes_project_flags(ctx):
                    flags |= ctx.params
                steps = [_add_project_flags(step, flags) for step in steps]
            if steps:
                steps = [_add_to_refused_command(step, ctx) for step in steps]
                error.with_steps(*steps)
            plain_cause = drop_rpc_prefix(cause)
            if plain_cause == cause or ctx.find_root().invoked_subcommand in _DOCKER_GROUPS:
                raise
            raise SwarmError(plain_cause).with_steps(*steps) from error

    def _check_count(self, ctx: click.Context, rest: Sequence[str]) -> None:
        least, most = self.count
        if len(rest) >= least and (most is None or len(rest) <= most):
            return
        if most == 0:
            requirement = "accepts no arguments"
        elif most in (None, least):
            qualifier = "" if least == most else "at least "
            requirement = f"requires {qualifier}{least} argument{'' if least == 1 else 's'}"
        else:
            requirement = f"requires at least {least} and at most {most} arguments"
        hint = self._format_usage_hint(ctx)
        if most is None:
            hint = hint.replace("\nRun '", "\nSee '")  # the docker CLI words this case differently
        program = ctx.find_root().info_name
        raise UsageError(f"{program}: '{ctx.command_path}' {requirement}\n\n{hint}", 1)

    def _format_usage_hint(self, ctx: click.Context) -> str:
        pieces = " ".join([ctx.command_path, *self.collect_usage_pieces(ctx)])
        return f"Usage:  {pieces}\n\n{_format_help_hint(ctx)}"


def _takes_project_flags(ctx: click.Context) -> bool:
    """Whether the command accepts the project's flags after its verb, as in `swarmd up -f FILE`."""
    return "project_directory" in ctx.params


def _merge_project_flags(ctx: click.Context) -> None:
    """Add the project's flags from before the verb to the command's own parameters.

    The values of a repeatable flag are concatenated.  Otherwise the value after the verb wins.
    """
    for name in ctx.obj.project_flags.keys() & ctx.params.keys():
        before_verb = ctx.obj.project_flags[name]
        after_verb = ctx.params[name]
        if isinstance(before_verb, tuple):
            ctx.params[name] = before_verb + after_verb
        else:
            ctx.params[name] = after_verb or before_verb


def _add_project_flags(step: NextStep, flags: Mapping[str, Any]) -> NextStep:
    """Add the user's Compose flags to a suggested `up` or `down`, so it finds the same project."""
    step = step._replace(then=tuple(_add_project_flags(part, flags) for part in step.then))
    match step.args:
        case ("swarmd", "up" | "down" as verb, *rest):
            skipped_flags = (*rest, "--profile") if verb == "down" else rest
            return step._replace(args=("swarmd", verb, *_format_flags(flags, skipped_flags), *rest))
    return step


def _format_flags(flags: Mapping[str, Any], skipped: Sequence[str] = ()) -> list[str]:
    """Return the words for the project's flags that have a value."""
    words: list[str] = []
    for name, flag in _PROJECT_FLAGS.items():
        value = flags.get(name) or ()
        texts = (value,) if isinstance(value, str) else value
        if flag not in skipped:
            for text in texts:
                words += (flag, text)
    return words


def _add_to_refused_command(step: NextStep, ctx: click.Context) -> NextStep:
    """Turn a suggested `up --ignore-node NODE` into the user's command line plus that flag.

    A plain `up` would drop the user's other flags, such as --take-over or --dry-run.  The command
    line of an app or of `up --git` may hold a password, so there the advice only names the flag.
    """
    match step.args:
        case ("swarmd", "up", *_, "--ignore-node" as flag, node) if "ignore_node" in ctx.params:
            if ctx.params.get("git") or not _takes_project_flags(ctx):
                purpose = f"to {step.purpose}, add {flag} {quote_word(node)}"
                return step._replace(purpose=purpose, args=())
            verb = (*_format_flags(ctx.obj.project_flags), *ctx.command_path.split()[1:])
            return step._replace(args=("swarmd", *verb, flag, node, *ctx.meta[TYPED]))
    return step


def _write_help(
    ctx: click.Context, formatter: click.HelpFormatter, summaries: Mapping[str, str]
) -> None:
    write_sections(ctx, formatter, summaries)


def _format_help_hint(ctx: click.Context) -> str:
    return f"Run '{ctx.command_path} --help' for more information"


class _Parser:
    """Splits arguments into flags and the rest, by the rules of Go's pflag."""

    #: click asks each parser for the characters that options begin with.
    _opt_prefixes = frozenset(("-", "--"))

    def __init__(self, params: list[click.Parameter], *, is_interspersed: bool) -> None:
        self._is_interspersed = is_interspersed
        self._options = {
            name: param
            for param in params
            if isinstance(param, click.Option)
            for name in param.opts
        }

    def parse_args(
        self, args: list[str]
    ) -> tuple[dict[str, object], list[str], list[click.Parameter]]:
        """Return the values by parameter name, the other arguments, and the options in their order.

        The value of an option that may be repeated is a list.
        """
        values: dict[str, object] = {}
        rest: list[str] = []
        remaining = iter(args)
        for arg in remaining:
            if arg == "--":
                rest.extend(remaining)
            elif arg.startswith("--"):
                self._parse_long_flag(arg, remaining, values)
            elif arg.startswith("-") and len(arg) > 1:
                self._parse_short_flags(arg, remaining, values)
            else:
                rest.append(arg)
                if not self._is_interspersed:
                    rest.extend(remaining)
        options = {option.name: option for option in self._options.values()}
        return values, rest, [options[name] for name in values]

    def _parse_long_flag(
        self, arg: str, remaining: Iterator[str], values: dict[str, object]
    ) -> None:
        name, equals, value = arg.partition("=")
        option = self._options.get(name)
        if option is None and name == "--swarm":
            raise UsageError("--swarm comes before the command: swarmd --swarm NAME COMMAND", 125)
        if option is None:
            raise UsageError(f"unknown flag: {name}{self._suggest(name[2:])}", 125)
        if option.is_flag:
            _store_value(values, option, _parse_bool(option, value) if equals else True)
        elif equals:
            _store_value(values, option, value)
        else:
            _store_value(values, option, _take_value(remaining, name))

    def _parse_short_flags(
        self, arg: str, remaining: Iterator[str], values: dict[str, object]
    ) -> None:
        letters = arg[1:]
        while letters:
            where = f"in -{letters}"
            letter = letters[0]
            letters = letters[1:]
            option = self._options.get(f"-{letter}")
            if option is None:
                # Many users write -advertise-addr for --advertise-addr.
                question = self._suggest(arg[1:].partition("=")[0]) or self._suggest(letter)
                raise UsageError(f"unknown shorthand flag: {letter!r} {where}{question}", 125)
            if option.is_flag and not letters.startswith("="):
                _store_value(values, option, True)
                continue
            value = (
                letters.removeprefix("=")
                if letters
                else _take_value(remaining, f"{letter!r} {where}")
            )
            _store_value(values, option, _parse_bool(option, value) if option.is_flag else value)
            return

    def _suggest(self, typed: str) -> str:
        long_flags = [name[2:] for name in self._options if name.startswith("--")]
        meant = suggestions.flags_meant(typed, long_flags)
        return suggestions.question([f"--{name}" for name in meant])


def _store_value(values: dict[str, object], option: click.Option, value: object) -> None:
    assert option.name is not None
    if option.multiple:
        repeated = values.setdefault(option.name, [])
        assert isinstance(repeated, list)
        repeated.append(value)
    else:
        values[option.name] = value


def _take_value(remaining: Iterator[str], name: str) -> str:
    value = next(remaining, None)
    if value is None:
        raise UsageError(f"flag needs an argument: {name}", 125)
    return value


def _parse_bool(option: click.Option, value: str) -> bool:
    if value in _TRUE or value in _FALSE:
        return value in _TRUE
    problem = f'strconv.ParseBool: parsing "{value}": invalid syntax'
    raise UsageError(
        f'invalid argument "{value}" for "{_format_names(option)}" flag: {problem}', 125
    )


def _format_names(option: click.Parameter) -> str:
    return ", ".join(sorted(option.opts, key=len))


def _describe_bad_parameter(error: click.BadParameter) -> str:
    if error.param is None:
        return error.format_message()
    return f'invalid argument for "{_format_names(error.param)}" flag: {error.message}'


class Parsed(click.ParamType):  # type: ignore[type-arg]  # generic in newer versions of click only
    """An option's value, read by a pure function that raises InvalidArgumentError."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        """Parse the value.  Raises UsageError with Docker's message."""
        del ctx
        if not isinstance(value, str):
            return value
        try:
            return self._parse(value)
        except InvalidArgumentError as error:
            names = "" if param is None else _format_names(param)
            message = f'invalid argument "{value}" for "{names}" flag: {error}'
            raise UsageError(message, 125) from error


class LazyGroup(click.Group):
    """A group whose commands are imported when one of them is run.

    `table` maps each name to the command's "module:attribute" and its one-line description, so that
    help imports nothing.  An entry without a description is hidden.
    """

    usage = "[OPTIONS] COMMAND [ARG...]"

    def __init__(
        self,
        name: str,
        table: Mapping[str, tuple[str, str]],
        help_text: str,
        params: list[click.Parameter] | None = None,
        callback: Callable[..., None] | None = None,
    ) -> None:
        super().__init__(
            name, help=help_text, params=params, callback=callback, no_args_is_help=False
        )
        self._table = table

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the sorted names of the commands, without aliases."""
        del ctx
        return list(self.summaries())

    def summaries(self) -> dict[str, str]:
        """Return the one-line description of each command, without aliases."""
        return {name: text for name, (_, text) in sorted(self._table.items()) if text}

    def aliases_of(self, name: str) -> list[str]:
        """Return the other names of a command."""
        import_path, _ = self._table[name]
        return [other for other, entry in self._table.items() if entry == (import_path, "")]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a command."""
        del ctx
        if cmd_name not in self._table:
            return None
        import_path, _ = self._table[cmd_name]
        module, _, attribute = import_path.partition(":")
        command = getattr(import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands from `table` alone, then the flags and the examples."""
        _write_help(ctx, formatter, self.summaries())

    format_options = format_commands  # click would put the flags first

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Split off the group's own options; without a command, show help."""
        if not (args or self.invoke_without_command):
            click.echo(ctx.get_help())
            ctx.exit(0)
        try:
            return super().parse_args(ctx, args)
        except UsageError as failure:
            usage = ctx.command_path if ctx.parent else f"{ctx.command_path} {self.usage}"
            raise UsageError(
                f"{failure}\n\nUsage:  {usage}\n\n{_format_help_hint(ctx)}", 125
            ) from failure

    def make_parser(self, ctx: click.Context) -> _Parser:  # type: ignore[override]  # all that click calls is there
        """Return a parser that follows Go's pflag and stops at the subcommand's name."""
        return _Parser(self.get_params(ctx), is_interspersed=False)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the named command.  `help COMMAND` means `COMMAND --help`, as in Docker.

        Raises:
            UsageError: there is no such command.
        """
        if args[0] == "help" and ctx.parent is None and not ctx.resilient_parsing:
            if not args[1:]:
                click.echo(ctx.get_help())
                ctx.exit(0)
            # No command has more than two words. After an argument, `--help` would go to the
            # container.
            is_group = isinstance(self.get_command(ctx, args[1]), LazyGroup)
            command_words = args[1:3] if is_group else args[1:2]
            args = [*command_words, "--help"]
        subcommand = self.get_command(ctx, args[0])
        if subcommand is not None:
            return args[0], subcommand, args[1:]
        path = ctx.command_path
        program = ctx.find_root().info_name
        usage = f"Usage:  {path}\n\n" if ctx.parent else ""
        raise UsageError(
            f"{program}: unknown command: {path} {args[0]}{self._suggest(ctx, args[0])}\n\n"
            f"{usage}{_format_help_hint(ctx)}",
            1,
        )

    def _suggest(self, ctx: click.Context, typed: str) -> str:
        meant = self._find_in_groups(ctx, typed)
        is_root = not ctx.parent
        if is_root and not meant and suggestions.is_of_engines(typed):
            return suggestions.question([f"docker -H {ctx.params['host']} {typed}"])
        meant = meant or suggestions.commands_meant(typed, self.summaries())
        return suggestions.question([f"{ctx.command_path} {words}" for words in meant[:3]])

    def _find_in_groups(self, ctx: click.Context, typed: str) -> list[str]:
        """Find the word in the groups, for a user who typed `deploy` instead of `stack deploy`."""
        if ctx.parent:
            return []
        groups = [(name, self.get_command(ctx, name)) for name in self._table]
        return [
            f"{name} {typed}"
            for name, group in groups
            if isinstance(group, LazyGroup) and group.get_command(ctx, typed)
        ]


def command(
    name: str,
    usage: str = "",
    *,
    count: tuple[int, int | None] = (0, 0),
    is_interspersed: bool = True,
    help_text: str | None = None,
) -> Callable[[Callable[..., Any]], Command]:
    """Make a command of a function(session, args, **flags).

    The help is `help_text`, or else the function's docstring.
    """

    def decorate(function: Callable[..., Any]) -> Command:
        leaf = click.command(name, cls=Command, help=help_text)(function)
        leaf.usage = usage
        leaf.count = count
        leaf.is_interspersed = is_interspersed
        return leaf

    return decorate


def given_names(ctx: click.Context) -> list[str]:
    """Return the names of the parameters that the user gave on the command line."""
    return [
        name for name in ctx.params if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE
    ]


def switch[F: Callable[..., Any]](
    *names: str, text: str, default: bool | None = False
) -> Callable[[F], F]:
    """Declare a flag that also takes a value, as in --detach and --detach=false."""
    return click.option(*names, is_flag=True, default=default, help=text)


def repeated[F: Callable[..., Any]](*names: str, text: str, **settings: Any) -> Callable[[F], F]:
    """Declare an option that may be given several times.  Its value is a tuple."""
    return click.option(*names, multiple=True, help=text, **settings)


FORMAT_HELP = "Format output using a custom template: 'table', 'table TEMPLATE', 'json', 'TEMPLATE'"
