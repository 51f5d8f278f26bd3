"""Implements `swarmd up --git`: deploys one commit, or has the swarm follow a branch.

A swarm that follows a branch deploys each new commit by itself.  This is a separate module so that
a plain `up` need not import it.
"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import msgspec

from swarmd.cli.command import Session
from swarmd.cli.commands._replacing import confirm_replacement
from swarmd.cli.commands.stack.follow import branch_path, describe_branch, wait_for_commit
from swarmd.client.files import text
from swarmd.deploy import git
from swarmd.deploy.checkout import name_project, open_checkout
from swarmd.deploy.facts import fetch_project
from swarmd.deploy.project import Asked
from swarmd.model.deployment.branch import BranchSpec, describe_commit
from swarmd.model.deployment.project import Source

_NOTICE = (
    "Nothing is built from git: a service with `build` runs its `image`.\n"
    "Variables come only from a committed .env and from {flag}."
)


def fetch_commit(folder: Path, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Fetch the commit, and return the flags with which `up` deploys it."""
    url, _, ref = flags["git"].partition("#")
    project_request = Asked.from_flags(flags)
    project_request = replace(project_request, name=name_project(url, project_request.name))
    variables = "\n".join(map(text, project_request.env_files))
    commit = describe_commit(git.fetch(url, ref or "HEAD", folder))
    click.echo(f"Fetched {commit} of {git.redact(url)}\n{_NOTICE.format(flag='--env-file')}")
    return {
        "checkout": open_checkout(folder, project_request, variables),
        "commit_source": BranchSpec(
            url=url,
            branch=ref,
            files=tuple(project_request.files),
            directory=project_request.directory,
            env_secret=next(iter(project_request.env_files), ""),
        ),
        "message": f"{commit}: {flags['message']}" if flags["message"] else commit,
    }


def follow_branch(session: Session, flags: Mapping[str, Any]) -> None:
    """Have the swarm follow the branch, and wait for its first commit."""
    client = session.client
    project_request = Asked.from_flags(flags)
    stack = name_project(flags["git"], project_request.name)
    spec = BranchSpec(
        url=flags["git"],
        branch=flags["follow_branch"],
        files=tuple(project_request.files),
        directory=project_request.directory,
        profiles=flags["profile"],
        remove_orphans=flags["remove_orphans"],
        git_secret=flags["git_secret"] or "",
        env_secret=flags["env_secret"] or "",
        swarm=session.swarm,
    )
    spec = msgspec.structs.replace(spec, interval=flags["follow_interval"] or spec.interval)
    deployed = fetch_project(client, stack)
    # Another --env-secret does not count as another source, so compare with the deployed value.
    env_secret = deployed.branch.env_secret if deployed.branch else ""
    if deployed.is_replaced_by(Source.BRANCH, msgspec.structs.replace(spec, env_secret=env_secret)):
        confirm_replacement(stack, deployed, is_given=flags["replace"])
    click.echo(_NOTICE.format(flag="--env-secret"))
    body = {"Spec": msgspec.to_builtins(spec), "Grants": flags["grant"]}
    client.post(branch_path(stack), body)
    click.echo(describe_branch(stack, client.get(branch_path(stack))))
    click.echo("Following goes on after this command has ended.")
    wait_for_commit(client, stack, flags["timeout"] or 0)
