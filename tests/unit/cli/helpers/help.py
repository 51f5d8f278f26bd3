"""The helpers of `test_help` that other tests use too."""

import click

from swarmd.cli.command import LazyGroup


def walk(ctx):
    yield ctx.command_path.partition(" ")[2], ctx
    for name in list_subcommands(ctx):
        yield from walk(click.Context(ctx.command.get_command(ctx, name), ctx, name))


def list_subcommands(ctx):
    return ctx.command.summaries() if isinstance(ctx.command, LazyGroup) else {}
