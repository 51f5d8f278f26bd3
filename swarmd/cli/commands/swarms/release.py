"""Runs `swarmd up` on several swarms in order, and stops at the first swarm on which it fails."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click

from swarmd.cli.advice import address_advice
from swarmd.cli.command import Session, SeveralError
from swarmd.client.files import explained
from swarmd.client.http import Client, path
from swarmd.client.polling import retry
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError


def deploy_in_order(
    sessions: Sequence[Session],
    stack: str,
    flags: Mapping[str, Any],
    deploy: Callable[[Session], int],
) -> int:
    """Call `deploy` for each swarm, and return the highest exit status.  Raises SwarmError."""
    if len(sessions) == 1:
        return deploy(sessions[0])
    _check_flags(flags)
    names = [session.swarm for session in sessions]
    status = 0
    for index, session in enumerate(sessions):
        address_advice(session.swarm)
        click.echo(("\n" if index else "") + f"Swarm {session.swarm} ({index + 1} of {len(names)})")
        stop_message = _describe_stop(names, index, is_dry_run=flags["dry_run"])
        try:
            status = max(status, deploy(session))
            if session is not sessions[-1] and not flags["dry_run"]:
                _check_decided(session.client, stack)
        except SwarmError as error:
            raise SeveralError([error, stop_message]) from error
        except OSError as error:
            raise SeveralError([explained(error), stop_message]) from error
        except KeyboardInterrupt:
            click.echo(stop_message, err=True)
            raise
    return status


def _check_flags(flags: Mapping[str, Any]) -> None:
    if flags["detach"] and not flags["wait"]:
        raise InvalidArgumentError(
            "each swarm waits until the release has worked on the one before: leave out --detach"
        )
    for name in ("node", "ignore_node", "take_over"):
        if flags[name]:
            raise InvalidArgumentError(
                f"--{name.replace('_', '-')} is about the nodes of one swarm: name one with --swarm"
            )


def _check_decided(client: Client, stack: str) -> None:
    """Raise PreconditionError if a canary or a paused update waits for the user's decision.

    `up` succeeds in that state, but the release has not proved itself, so the next swarm must wait.
    """
    services = retry(lambda: client.get(path("swarmd", "stacks", stack, "progress")))["Services"]
    if waiting := [service["Name"] for service in services if service["State"] == "waiting"]:
        raise PreconditionError(
            f"The release is not complete for {', '.join(waiting)}. When it is, run this again."
        )


def _describe_stop(names: Sequence[str], index: int, *, is_dry_run: bool) -> str:
    sentences = [f"Stopped at {names[index]}."]
    if index and not is_dry_run:
        sentences.append(f"Deployed: {', '.join(names[:index])}.")
    if rest := names[index + 1 :]:
        sentences.append(f"Not touched: {', '.join(rest)}.")
    return "  ".join(sentences)
