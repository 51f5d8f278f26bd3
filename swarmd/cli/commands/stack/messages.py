"""Prints the messages of `swarmd.deploy`."""

from functools import partial

import click

from swarmd.deploy.messages import Messages

PRINTED = Messages(progress=click.echo, warn=partial(click.echo, err=True))
