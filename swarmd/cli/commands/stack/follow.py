"""`swarmd stack follow`: shows and controls the automatic deployment of a git branch.

A stack *follows* a branch if the leader deploys each new commit of that branch.  The leader acts
with the rights of an API token, so following is ended by revoking that token.
"""

import math

import click

from swarmd.cli.command import Session, command, switch
from swarmd.client.http import Client, Json, path
from swarmd.client.polling import poll
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.deployment.branch import CommitState, describe_commit
lazy from swarmd.model.spec import SECOND

_STATES = {
    CommitState.PENDING: "is being prepared",
    CommitState.SENT: "is rolling out",
    CommitState.DEPLOYED: "is deployed",
    CommitState.FAILED: "has failed",
}


@command("follow", "STACK", count=(1, 1))
@switch("--suspend", text="Deploy no commit until --resume")
@switch(
    "--resume", text="Deploy the newest commit now, even one that waits or has failed, and go on"
)
@switch("--stop", text="End following, and leave the stack as it is")
def follow(session: Session, args: list[str], *, suspend: bool, resume: bool, stop: bool) -> None:
    """Show or control how a stack follows its git branch.

    `swarmd up --git URL --follow-branch BRANCH` starts that.
    """
    if suspend + resume + stop > 1:
        raise InvalidArgumentError("give only one of --suspend, --resume and --stop")
    client = session.client
    stack = args[0]
    if suspend or resume:
        client.post(f"{branch_path(stack)}/{'suspend' if suspend else 'resume'}")
    branch = client.get(branch_path(stack))
    if stop:
        _revoke(client, stack, branch)
    elif resume:
        wait_for_commit(client, stack)
    else:
        lines = [describe_branch(stack, branch), _describe_state(branch)]
        lines += _list_warnings(branch)
        click.echo(in_lines("\n".join((*lines, *_list_problems(stack, branch)))))


def branch_path(stack: str) -> str:
    """Return the API's path for a stack's branch."""
    return path("swarmd", "stacks", stack, "branch")


def describe_branch(stack: str, branch: Json) -> str:
    """Say what a stack follows, and with which rights."""
    spec = branch["Spec"]
    grants = ", ".join(branch["Grants"]) or "none"
    return one_line(
        f"Stack {stack} follows branch {spec['Branch']} of {spec['URL']}, as token "
        f"{branch['Token']} (grants: {grants})."
    )


def stop_following(client: Client, stack: str) -> None:
    """Stop the stack from following its branch, before the stack is removed.

    A caller with limited rights cannot revoke the token.  When such a caller removes the stack,
    following is only suspended.
    """
    if not client.is_limited() and (branch := client.find(branch_path(stack))):
        _revoke(client, stack, branch)


def wait_for_commit(client: Client, stack: str, timeout: int = 0) -> None:
    """Return when the newest commit is deployed.  Raises PreconditionError otherwise."""
    advice = f"To see how far it is: swarmd stack follow {stack}"
    shown_state = ""
    for branch in poll(
        lambda: client.get(branch_path(stack)),
        interval_s=0.5,
        timeout_s=timeout / SECOND or math.inf,
        advice=advice,
    ):
        if (state := _describe_state(branch)) != shown_state:
            click.echo(state)
            shown_state = state
        if problems := _list_problems(stack, branch):
            raise PreconditionError("\n".join(problems))
        if branch["State"] == CommitState.DEPLOYED:
            for warning in _list_warnings(branch):
                click.echo(one_line(warning), err=True)
            return
    raise PreconditionError(f"The deployment goes on, but --timeout has passed. {advice}")


def _revoke(client: Client, stack: str, branch: Json) -> None:
    client.delete(path("swarmd", "tokens", branch["Token"]))
    click.echo(f"Stack {stack} no longer follows branch {branch['Spec']['Branch']}.")


def _describe_state(branch: Json) -> str:
    if not branch["Commit"]:
        return "The newest commit is not known yet."
    state = "waits for you" if branch.get("IsHeld") else _STATES[branch["State"]]
    state = "was the last one found" if branch["Suspension"] else state
    return f"{describe_commit(branch['Commit']).capitalize()} {state}."


def _list_warnings(branch: Json) -> list[str]:
    return [f"WARNING: {text}" for text in branch.get("Warnings", ())]


def _list_problems(stack: str, branch: Json) -> list[str]:
    lines = []
    if branch["Suspension"]:
        lines.append(f"Following is suspended: {branch['Suspension']}.")
    else:
        if branch["Failure"]:
            lines += [branch["Failure"], "The swarm waits for the next commit."]
        if branch["Error"]:
            lines += [branch["Error"], "The leader keeps trying."]
    if lines:
        lines.append(f"To deploy the newest commit now: swarmd stack follow --resume {stack}")
        lines.append(f"To end following: swarmd stack follow --stop {stack}")
    return lines
