"""`swarmd up --git`: deploys one commit from this machine, or has the swarm follow a branch."""

import functools
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import msgspec

from swarmd.cli.command import Parsed, Session, given_names, repeated
from swarmd.cli.commands.stack.follow import branch_path, describe_branch, wait_for_commit
from swarmd.cli.flags.parse import positive_duration
from swarmd.client.files import text
from swarmd.client.http import ApiError
from swarmd.deploy import git
from swarmd.deploy.checkout import name_project, open_checkout
from swarmd.deploy.project import Asked
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.branch import BranchSpec, describe_commit

_OPTIONS = (
    click.option("--git", metavar="URL[#REF]", help="Deploy the project of a git repository"),
    click.option("--follow-branch", help="Let the swarm deploy each new commit of this branch"),
    click.option(
        "--follow-interval",
        type=Parsed("duration", positive_duration),
        help="The time between two checks of the branch (default 1m)",
    ),
    click.option("--git-secret", help="The secret with USER:TOKEN, or an ssh key and known_hosts"),
    click.option("--env-secret", help="The secret with the followed project's untracked .env"),
    repeated("--grant", text='Allow followed commits this, as for a token ("port=8080")'),
)
_FOLLOW_FLAGS = {"follow_branch", "follow_interval", "git_secret", "env_secret", "grant"}
#: The other flags that work with --follow-branch.
_PROJECT_FLAGS = {"git", "file", "project_name", "project_directory", "profile", "remove_orphans"}
_WAIT_FLAGS = {"timeout", "wait"}
_ALTERNATIVES = {
    "env_file": "store the file with `swarmd secret create`, and name it with --env-secret",
    "ttl": "deploy each commit of a preview with `swarmd up --git URL#BRANCH --ttl DURATION`",
    "dry_run": "preview the branch with `swarmd up --git URL#BRANCH --dry-run`",
}
_NOTICE = (
    "Nothing is built from git: a service with `build` runs its `image`.\n"
    "Variables come only from a committed .env and from {flag}."
)


def git_flags(up: Callable[..., int]) -> Callable[..., int]:
    """Add the flags to `up`.  With --git alone, `up` gets the fetched project as `checkout`."""

    @functools.wraps(up)
    def dispatch(session: Session, names: list[str], /, **flags: Any) -> int:
        given = {*given_names(click.get_current_context()), *session.project_flags}
        if flags["git"] is not None and flags["follow_branch"] is not None:
            _refuse(given - _FOLLOW_FLAGS - _PROJECT_FLAGS - _WAIT_FLAGS, "with --follow-branch")
            if names:
                raise InvalidArgumentError("a whole project follows a branch: name no services")
            _follow(session, flags)
            return 0
        if given & _FOLLOW_FLAGS:
            raise InvalidArgumentError("to follow a branch, give both --git and --follow-branch")
        if flags["git"] is None:
            return up(session, names, **flags)
        _refuse(given & {"build", "take_over"}, "with --git")
        session.keep_swarm()
        with tempfile.TemporaryDirectory(prefix="swarmd-up-") as folder:
            return up(session, names, **flags | _fetch(Path(folder, "repository"), flags))

    for option in reversed(_OPTIONS):
        option(dispatch)
    return dispatch


def _refuse(names: set[str], condition: str) -> None:
    if name := min(names, default=""):
        advice = _ALTERNATIVES.get(name, "leave it out")
        raise InvalidArgumentError(
            f"--{name.replace('_', '-')} does not work {condition}: {advice}"
        )


def _fetch(folder: Path, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Fetch the commit, and return the flags with which `up` deploys it."""
    url, _, ref = flags["git"].partition("#")
    asked = Asked.from_flags(flags)
    asked = replace(asked, name=name_project(url, asked.name))
    variables = "\n".join(map(text, asked.env_files))
    commit = describe_commit(git.fetch(url, ref or "HEAD", folder))
    click.echo(f"Fetched {commit} of {git.redact(url)}\n{_NOTICE.format(flag='--env-file')}")
    return {
        "checkout": open_checkout(folder, asked, variables),
        "message": f"{commit}: {flags['message']}" if flags["message"] else commit,
    }


def _follow(session: Session, flags: Mapping[str, Any]) -> None:
    client, asked = session.client, Asked.from_flags(flags)
    stack = name_project(flags["git"], asked.name)
    spec = BranchSpec(
        url=flags["git"],
        branch=flags["follow_branch"],
        files=tuple(asked.files),
        directory=asked.directory,
        profiles=flags["profile"],
        remove_orphans=flags["remove_orphans"],
        git_secret=flags["git_secret"] or "",
        env_secret=flags["env_secret"] or "",
        swarm=session.swarm,
    )
    spec = msgspec.structs.replace(spec, interval=flags["follow_interval"] or spec.interval)
    click.echo(_NOTICE.format(flag="--env-secret"))
    try:
        body = {"Spec": msgspec.to_builtins(spec), "Grants": flags["grant"]}
        client.post(branch_path(stack), body)
    except ApiError as error:
        if not error.is_too_old:
            raise
        raise PreconditionError("following needs swarmd 0.4: upgrade all managers") from error
    click.echo(describe_branch(stack, client.get(branch_path(stack))))
    click.echo("Following goes on after this command has ended.")
    wait_for_commit(client, stack, flags["timeout"] or 0)
