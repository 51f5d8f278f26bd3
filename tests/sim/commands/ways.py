"""Deploys the project in the current directory by each way that swarmd has."""

import json
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from swarmd.client.http import Client
from swarmd.console import planner
from swarmd.console.stacks import PROJECT_VERSION
from swarmd.deploy.followed_commit import send_commit
from swarmd.errors import SwarmError
from swarmd.model.deployment.branch import BranchSpec
from swarmd.ports.follower import FollowerJob
from tests.unit.cli.conftest import Ran

_HOST = "unix:///simulated"


def upload(stack: str) -> Ran:
    """The console's Deploy: the user sees the plan, and applies it."""
    notes: list[str] = []
    job = {"may_read_host": True, "stack": stack, "file": "compose.yaml", "prune": True}
    try:
        plan = planner._handle_upload(Client(_HOST), notes.append, job)
        if not plan["ID"].startswith(PROJECT_VERSION):
            Client(_HOST).post(f"/swarmd/stacks/{stack}/apply", query={"plan": plan["ID"]})
        else:
            planner._handle_upload(Client(_HOST), notes.append, {**job, "version": plan["ID"]})
    except SwarmError as error:
        return Ran(1, "", "\n".join([*notes, str(error)]))
    return Ran(0, "", "\n".join(notes))


def push(stack: str, *, is_approved: bool = False) -> Ran:
    """What the follower does with a new commit."""
    spec = BranchSpec(url="https://git.test/blog", branch="main", remove_orphans=True)
    job = FollowerJob(stack=stack, spec=b"", commit="1" * 40, is_cautious=not is_approved)
    with tempfile.TemporaryDirectory() as clone:
        shutil.copy("compose.yaml", clone)
        try:
            refusal = send_commit(_HOST, Path(clone), job, spec).refusal
        except SwarmError as error:
            refusal = str(error)
    return Ran(int(bool(refusal)), "", refusal)


def write_template() -> str:
    """Make an app's template of the project, and return its path."""
    project = json.loads(Path("compose.yaml").read_text())
    Path("template").mkdir(exist_ok=True)
    Path("template/template.toml").write_text("[config]\n")
    del project["name"]
    for volume in project.get("volumes", {}).values():
        if not volume.get("external"):
            volume.pop("name", None)
    Path("template/docker-compose.yml").write_text(json.dumps(project))
    return "./template"


def install(stack: str, run: Callable[[str], Ran | None], flags: str) -> Ran | None:
    """Upgrade the app.  A stack that is none yet is taken down first, and keeps its data."""
    template = write_template()
    listed = run("app ls")
    if listed and stack in listed.out:
        return run(f"app upgrade {flags} {stack}")
    run(f"down -p {stack}")
    return run(f"app install {flags} --name {stack} {template}")
