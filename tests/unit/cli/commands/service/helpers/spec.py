"""The helpers of `test_spec` that other tests use too."""

from typing import Any

import click

from swarmd.cli.command import Session
from swarmd.cli.commands.service.create import create as create_command
from swarmd.cli.commands.service.create import update as update_command
from swarmd.cli.commands.service.spec import create_spec
from swarmd.cli.commands.service.update import updated_spec


def flags(command: click.Command, args: str) -> dict[str, Any]:
    """What a command line means."""
    with command.make_context("x", [*args.split(), "IMAGE"], obj=Session("")) as ctx:
        return ctx.params


def created(args: str, *command: str) -> dict[str, Any]:
    found = flags(create_command, args)
    return create_spec("nginx:1", command, found, found["env"])


def updated(spec: dict[str, Any], args: str) -> dict[str, Any]:
    return updated_spec(spec, flags(update_command, args))


def container(spec: dict[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = spec["TaskTemplate"]["ContainerSpec"]
    return found
