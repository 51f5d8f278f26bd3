"""Whoever deploys a project gets the same specs and warnings, or a refusal before anything changes."""

import asyncio
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from swarmd.client.http import Client
from swarmd.console import planner
from swarmd.deploy import git
from swarmd.deploy.checkout import open_checkout
from swarmd.deploy.followed_commit import send_commit
from swarmd.deploy.pipeline import Request, plan_project
from swarmd.deploy.project import Asked
from swarmd.errors import InvalidArgumentError, PreconditionError, ProgramError, SwarmError
from swarmd.model.deployment.branch import BranchSpec
from swarmd.model.settings import BACKUP
from swarmd.ports.follower import FollowerJob, FollowerResult
from tests.advice import find_commands
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, _deploy, mount, read, write  # noqa: F401
from tests.unit.advice.helpers.daily import run
from tests.unit.advice.helpers.sources import HOST, UPDATE, URL, edit, read_spec
from tests.unit.advice.helpers.stamps import read_status

pytestmark = pytest.mark.slow

STACK_DEPLOY = "swarmd stack deploy -d --resolve-image never -c compose.yaml blog"
ROUTED = {"route": "blog.test:80"}


@pytest.fixture(autouse=True)
def _turn_to_the_manager(site: Site, _deploy: None) -> None:  # noqa: F811
    """A client that is no command talks to the host of the last one."""
    run(site, "swarmd node ls")


class Branch:
    """The follower of a branch whose commits are copies of the current directory."""

    def __init__(self, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
        self._site = site
        self._commits = 0
        self.head = ""
        self._jobs: list[tuple[FollowerJob, asyncio.Future]] = []
        self._clone = site.folder.with_name(f"{site.folder.name}-clone")
        monkeypatch.setattr(git, "fetch", self._fetch)
        site.world.follower = self
        site.stop(site.swarm.first)
        site.start(site.swarm.first)
        site.user.wait(15)
        self.push(is_awaited=False)
        self.follow(code=1)
        self.settle()

    def follow(self, flags: str = "", code: int = 1) -> str:
        options = "--follow-branch main --follow-interval 5s --remove-orphans --timeout 1s"
        return run(self._site, f"swarmd up --git {URL} -p blog {options} {flags}", code)

    def _fetch(self, _url: str, _ref: str, folder: Path) -> str:
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(self._site.folder, folder)
        return self.head

    async def run(self, job: FollowerJob, _digest: str) -> FollowerResult:
        if not job.commit:
            return FollowerResult(commit=self.head)
        self._jobs.append((job, result := asyncio.get_running_loop().create_future()))
        return await result

    def push(self, *, is_awaited: bool = True) -> str:
        """Returns what `stack follow` says afterwards."""
        self._commits += 1
        self.head = f"{self._commits:04}" * 10
        return self.settle() if is_awaited else ""

    def settle(self) -> str:
        """The commands block, so a job runs outside the simulator's loop."""
        self._site.user.wait(8)
        job, result = self._jobs.pop()
        self._fetch("", "", self._clone)
        try:
            spec = msgspec.json.decode(job.spec, type=BranchSpec)
            result.set_result(send_commit(HOST, self._clone, job, spec))
        except SwarmError as error:
            result.set_exception(ProgramError(str(error)))
        self._site.user.wait(1)
        if result.exception() is None:
            self._site.user.wait(40)
        return run(self._site, "swarmd stack follow blog")


@pytest.fixture
def branch(site: Site, monkeypatch: pytest.MonkeyPatch) -> Branch:
    return Branch(site, monkeypatch)


def upload(*, is_applied: bool = True) -> str:
    """Deploy the current directory as the console does, and return the warnings."""
    notes: list[str] = []
    job = {"may_read_host": True, "stack": "blog", "file": "compose.yaml", "prune": True}
    plan = planner._handle_upload(Client(HOST), notes.append, job)
    if is_applied:
        planner._handle_upload(Client(HOST), notes.append, {**job, "version": plan["ID"]})
    return "\n".join(notes)


# ---- settings made by hand


@pytest.mark.parametrize("deploy", [UP, STACK_DEPLOY])
def test_files_that_never_had_a_setting_do_not_remove_it(site: Site, deploy: str) -> None:
    write(db=mount("data", sticky="yes", **ROUTED))
    run(site, deploy)
    run(site, f"{UPDATE} --backup @hourly --route-allow 10.0.0.0/8 blog_db")
    for number in range(2):
        edit(lambda project, n=number: project["services"]["db"].update(environment={"N": str(n)}))
        said = run(site, deploy)
        assert "db keeps swarmd.backup, set by hand" in said
        assert "db stay guarded by swarmd.route-allow" in said
        assert {BACKUP, "swarmd.route-allow"} <= read_spec(site).labels.keys()
    (removal,) = (command for command in find_commands(said) if "--label-rm" in command)
    run(site, removal.replace("swarmd service update", UPDATE))
    assert "set by hand" not in run(site, deploy)
    assert BACKUP not in read_spec(site).labels


def test_an_unchanged_up_changes_nothing_after_a_setting_by_hand(site: Site) -> None:
    run(site, f"{UPDATE} --backup @hourly --failover-max-loss 2h blog_db")
    site.user.wait(15)
    run(site, f"{UP} --dry-run")
    assert "Nothing had to change" in run(site, UP)


def test_files_remove_a_setting_that_they_have_had(site: Site) -> None:
    run(site, f"{UPDATE} --backup @hourly blog_db")
    write(db=mount("data", backup="@hourly"))
    run(site, UP)
    write(db=mount("data"))
    assert "WARNING: db is no longer backed up" in run(site, UP)
    assert "WARNING (revision 3): blog_db is no longer backed up" in run(
        site, "swarmd stack history blog"
    )
    run(site, f"{UPDATE} --backup @daily blog_db")
    assert "set by hand" in run(site, UP)


def test_a_refusal_names_the_kept_setting_that_causes_it(site: Site) -> None:
    run(site, f"{UPDATE} --backup @hourly blog_db")
    write(db=mount())
    assert "blog_db keeps swarmd.backup, set by hand" in run(site, UP, 1)


@pytest.mark.parametrize("name", ["db", "pg"])
def test_a_new_service_keeps_the_backups_that_its_data_had(site: Site, name: str) -> None:
    run(site, f"{UPDATE} --backup @hourly blog_db")
    run(site, "swarmd down" if name == "db" else "swarmd stop")
    write(**{name: mount("data")})
    said = run(site, UP)
    assert f"{name} keeps swarmd.backup" in said
    assert "not its protection" not in said
    site.user.wait(15)
    assert f"{name} keeps swarmd.backup, set by hand" in run(site, UP)


def test_a_setting_stays_the_users_when_a_rollback_brings_its_service_back(site: Site) -> None:
    run(site, f"{UPDATE} --backup @hourly blog_db")
    edit(lambda project: project["services"]["db"].update(environment={"A": "1"}))
    run(site, UP)
    run(site, "swarmd down")
    run(site, "swarmd stack rollback --no-resolve-image -d blog")
    assert "set by hand" in run(site, UP)


# ---- one table of changes, by each way

CHANGES = {
    "a new image": (lambda p: p["services"]["db"].update(image="busybox:2"), ""),
    "a removed backup": (
        lambda p: p["services"]["db"]["deploy"]["labels"].pop(BACKUP),
        "blog_db is no longer backed up",
    ),
    "an opened guard": (
        lambda p: p["services"]["db"]["deploy"]["labels"].update(
            {"swarmd.route-allow": "0.0.0.0/0"}
        ),
        "no longer guarded by swarmd.route-allow",
    ),
    "another volume": (
        lambda p: p["services"]["db"].update(volumes=["files:/data", "/uploads"]),
        "no service mounts volume blog_data of blog_db any more",
    ),
}


@pytest.mark.parametrize("way", ["console", "branch"])
@pytest.mark.parametrize(("change", "risk"), CHANGES.values(), ids=CHANGES)
def test_each_way_deploys_what_up_would(
    site: Site, monkeypatch: pytest.MonkeyPatch, way: str, change: Callable, risk: str
) -> None:
    db = mount("data", backup="@daily", route_allow="10.0.0.0/8", **ROUTED)
    write(db={**db, "volumes": ["data:/data", "/uploads"], "environment": {"A": "1"}})
    run(site, "swarmd up -d")
    branch = Branch(site, monkeypatch) if way == "branch" else None
    before = read_spec(site)
    edit(change)
    assert risk.replace("blog_db", "db") in run(site, "swarmd up --dry-run", 2)
    if branch is None:
        assert risk in upload()
    elif risk:
        said = branch.push()
        assert "waits for you" in said
        assert risk in " ".join(read_status(site).split())
        assert read_spec(site) == before
        site.user._call("POST", "/swarmd/stacks/blog/branch/resume")
        assert risk in branch.settle()
        assert "the deployment of blog has new warnings" in read_status(site)
    else:
        assert "is deployed" in branch.push()
    site.user.wait(40)
    assert read_spec(site) != before
    run(site, "swarmd up --dry-run")
    assert risk in run(site, "swarmd stack history blog")


# ---- the console


def test_the_console_refuses_an_upload_that_lacks_what_the_folder_has(site: Site) -> None:
    Path("start.sh").write_text("#!/bin/sh")
    Path("start.sh").chmod(0o755)
    Path(".env").write_text("PASSWORD=secret")
    db = {"volumes": ["./start.sh:/start.sh:ro"], "environment": {"P": "$PASSWORD"}}
    write(db=mount("data"), web=db)
    run(site, UP)
    for remove, refusal in (
        (lambda: Path("start.sh").chmod(0o644), "no owners and modes, which /start.sh needs"),
        (Path("start.sh").unlink, "mounts ./start.sh: upload that too"),
        (Path(".env").unlink, "PASSWORD is not set"),
    ):
        remove()
        with pytest.raises(SwarmError, match=refusal):
            upload(is_applied=False)


def test_the_console_keeps_a_private_file_private(site: Site) -> None:
    Path("key").write_text("private")
    Path("key").chmod(0o600)
    write(db=mount("data"), web={"volumes": ["./key:/key:ro"]})
    run(site, UP)
    Path("key").chmod(0o644)
    with pytest.raises(PreconditionError, match="no owners and modes, which /key needs"):
        upload()


def test_the_console_reads_nothing_outside_the_upload(site: Site) -> None:
    outside = site.folder.with_name(f"{site.folder.name}-outside")
    outside.write_text("of the console's host")
    write(db=mount("data"), web={"volumes": [f"../{outside.name}:/stolen:ro"]})
    with pytest.raises(InvalidArgumentError, match="leads out of the repository or upload"):
        upload(is_applied=False)


def test_the_console_finds_the_override_file_that_up_would(site: Site) -> None:
    Path("compose.override.yml").write_text("services: {db: {environment: [A=1]}}")
    upload()
    assert read_spec(site).task_template.container_spec.env == ("A=1",)


def test_stack_deploy_over_a_project_is_warned(site: Site) -> None:
    assert "blog_db was deployed by `swarmd up`, and now loses" in run(site, STACK_DEPLOY)


@pytest.mark.parametrize("has_changed", [False, True])
def test_the_warning_of_a_stack_deploy_leads_back_to_the_project(
    site: Site, has_changed: bool
) -> None:
    before = read_spec(site)
    rollback, history = find_commands(run(site, STACK_DEPLOY).partition("To undo this")[2])[:2]
    if has_changed:
        run(site, f"{UPDATE} --label-add later=yes blog_db")
        rollback += " " + min(re.findall(r"(?m)^\d+", run(site, history)))
    run(site, f"{rollback} --no-resolve-image -d")
    assert read_spec(site) == before


# ---- a followed branch


def test_other_files_replace_a_branch_only_by_the_users_word(site: Site, branch: Branch) -> None:
    before = read_spec(site)
    edit(lambda project: project["services"]["db"].update(environment={"PASSWORD": "dev"}))
    assert f"follows branch main of {URL}" in run(site, UP, 1)
    assert "add --replace" in branch.follow("-f other/compose.yaml")
    with pytest.raises(PreconditionError, match="an upload would replace that"):
        upload()
    assert read_spec(site) == before
    assert "undoes this" in run(site, f"{UPDATE} --env-add A=1 blog_db")
    run(site, "swarmd up -d --git git@git.test:blog.git -p blog")
    assert "suspended" not in run(site, "swarmd stack follow blog")
    edit(lambda project: project["services"]["db"].update(environment={"PASSWORD": "own"}))
    run(site, f"{UP} --replace")
    assert "has deployed other files" in run(site, "swarmd stack follow blog")
    run(site, UP)


def test_run_takes_the_deployed_specs_of_a_followed_project(site: Site, branch: Branch) -> None:
    def write_with(password: str) -> None:
        environment = {"environment": {"PASSWORD": password}}
        write(db={**mount("data"), **environment}, web={"depends_on": ["db"], **environment})

    write_with("production")
    branch.push()
    before = read_spec(site)
    write_with("development")
    run(site, "swarmd run -d --name once -v blog_data:/old:ro -p 81:80 web migrate")
    once = read_spec(site, "blog_once")
    assert read_spec(site) == before
    assert once.task_template.container_spec.env == ("PASSWORD=production",)
    assert (once.ports[0].published_port, len(once.task_template.container_spec.mounts)) == (81, 1)
    assert "leave out --build" in run(site, "swarmd run --build web migrate", 1)
    Path("compose.yaml").unlink()
    assert "Would run" in run(site, "swarmd -p blog run --dry-run web migrate")


def test_a_commit_that_leaves_the_project_alone_starts_nothing(site: Site, branch: Branch) -> None:
    run(site, "swarmd stop db")
    Path("README.md").write_text("Read me")
    for _ in range(2):
        assert "is deployed" in branch.push()
        assert site.find_hosts() == []
    edit(lambda project: project["services"]["db"].update(environment={"A": "1"}))
    branch.push()
    assert site.find_hosts() == [site.swarm.second]


@pytest.mark.parametrize(("user", "owner"), [("1000:100", (1000, 100)), ("www-data", (0, 0))])
def test_a_commits_folder_belongs_to_the_services_user(site: Site, user: str, owner: tuple) -> None:
    Path("pages").mkdir()
    Path("pages/about").write_text("text")
    os.chown("pages/about", os.getuid() or 65521, -1)
    write(web={"user": user, "volumes": ["./pages:/pages"]})
    project = open_checkout(site.folder, Asked(name="blog"), "")
    plan = plan_project(Client(HOST), project, Request(pull="never"), print)
    (folder,) = plan.folders.items
    assert {(entry.uid, entry.gid) for entry in folder.scan.entries.values()} == {owner}


def test_a_commit_outlasts_an_absent_node(site: Site, branch: Branch) -> None:
    site.lose(site.swarm.third)
    write(db=mount("data"), web=mount("files"))
    said = branch.push()
    assert "The leader keeps trying" in said
    assert f"Add it to `swarmd up --git '{URL}#{branch.head}' -p blog`" in said
    site.start(site.swarm.third)
    site.user.wait(10)
    assert "is deployed" in branch.settle()


def test_a_commit_names_a_missing_file_and_the_steps_of_a_rename(
    site: Site, branch: Branch
) -> None:
    write(db=mount("data"), web={"volumes": ["./settings.yml:/settings.yml:ro"]})
    branch.push()
    assert "settings.yml has no files" in read_status(site)
    run(site, f"{UPDATE} --backup @daily blog_db")
    write(pg=mount("data"))
    said = " ".join(branch.push().split())
    assert "blog_pg gets the data of blog_db, but not its protection" in said
    assert f"#{branch.head}' -p blog --remove-orphans`" in said


def test_a_home_is_not_shared_by_a_short_name(site: Site) -> None:
    write(db=mount("data"), web=mount("files", sticky="yes", shared_home="db"))
    assert "blog_web does not stay with blog_db" in run(site, UP, 1)


# ---- options that cannot change


@pytest.mark.parametrize(
    ("options", "key"),
    [
        ({"internal": True}, "internal"),
        ({"driver_opts": {"encrypted": "true"}}, "driver_opts.encrypted"),
        ({"ipam": {"config": [{"subnet": "10.99.0.0/24"}]}}, "ipam"),
    ],
)
def test_a_networks_new_options_are_not_ignored(site: Site, options: dict, key: str) -> None:
    edit(lambda project: project.update(networks={"default": options}))
    problem = f"network blog_default exists, and cannot get its new {key}"
    refusal = run(site, UP, 1)
    assert problem in refusal
    assert problem in run(site, STACK_DEPLOY.replace("deploy -d", "plan"), 2)
    if key == "internal":
        edit(lambda project: project["networks"]["default"].update(name="blog_closed"))
    elif key == "ipam":
        site.user.follow(site.swarm.first, refusal)
        site.user.wait(20)
    else:
        return  # the simulated hosts do not encrypt
    run(site, UP)
    run(site, f"{UP} --dry-run")
    assert ROW in read(site.swarm.second)


def test_a_volumes_new_options_are_not_ignored(site: Site) -> None:
    nfs = {"driver_opts": {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/data"}}
    edit(lambda project: project["volumes"].update(data=nfs))
    problem = "volume blog_data exists with another driver or other driver_opts"
    assert problem in run(site, UP, 1)
    assert problem in run(site, STACK_DEPLOY.replace("deploy -d", "plan"), 2)
    run(site, "swarmd down")
    assert problem in run(site, UP, 1)
