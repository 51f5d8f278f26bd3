"""`swarmd up --git`: deploys one commit from this machine, or has the swarm follow a branch."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any
lazy import tempfile

import click

from swarmd.cli.command import Parsed, Session, given_names, repeated
from swarmd.cli.flags.parse import positive_duration
from swarmd.errors import InvalidArgumentError
lazy from swarmd.cli.commands.stack import from_git
lazy from swarmd.lib.large_files import choose_large_temp_dir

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
_COMMAND_FLAGS = {"timeout", "wait", "replace", "verbose"}
_ALTERNATIVES = {
    "env_file": "store the file with `swarmd secret create`, and name it with --env-secret",
    "ttl": "deploy each commit of a preview with `swarmd up --git URL#BRANCH --ttl DURATION`",
    "dry_run": "preview the branch with `swarmd up --git URL#BRANCH --dry-run`",
}


def git_flags(up: Callable[..., int]) -> Callable[..., int]:
    """Add the flags to `up`.  With --git alone, `up` gets the fetched project as `checkout`."""

    @functools.wraps(up)
    def dispatch(session: Session, names: list[str], /, **flags: Any) -> int:
        given_flags = {*given_names(click.get_current_context()), *session.project_flags}
        if flags["git"] is None and not given_flags & _FOLLOW_FLAGS:
            return up(session, names, **flags)
        if flags["git"] is not None and flags["follow_branch"] is not None:
            allowed_flags = _FOLLOW_FLAGS | _PROJECT_FLAGS | _COMMAND_FLAGS
            _refuse(given_flags - allowed_flags, "with --follow-branch")
            if names:
                raise InvalidArgumentError("a whole project follows a branch: name no services")
            from_git.follow_branch(session, flags)
            return 0
        if given_flags & _FOLLOW_FLAGS:
            raise InvalidArgumentError("to follow a branch, give both --git and --follow-branch")
        _refuse(given_flags & {"build", "take_over"}, "with --git")
        session.keep_swarm()
        with tempfile.TemporaryDirectory(
            prefix="swarmd-up-", dir=choose_large_temp_dir()
        ) as folder:
            commit_flags = from_git.fetch_commit(Path(folder, "repository"), flags)
            return up(session, names, **(flags | commit_flags))

    for option in reversed(_OPTIONS):
        option(dispatch)
    return dispatch


def _refuse(names: set[str], condition: str) -> None:
    if name := min(names, default=""):
        advice = _ALTERNATIVES.get(name, "leave it out")
        raise InvalidArgumentError(
            f"--{name.replace('_', '-')} does not work {condition}: {advice}"
        )
