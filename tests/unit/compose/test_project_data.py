"""`swarmd up` keeps services with their data, or refuses."""

import os
import threading
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.compose import ComposeError
from swarmd.compose.load import load
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.tasks import choose_proxy_node
from swarmd.deploy.down import own_volumes
from swarmd.deploy.planner._sequence import list_homes
from swarmd.deploy.planner.data import plan_data
from swarmd.deploy.project import Asked, Project, find
from swarmd.deploy.up import set_home
from swarmd.errors import ErrorCode, PreconditionError, SwarmError
from swarmd.model.storage.home_choice import HomeAnswer, HomeChoice, Obstacle, Refusal
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm
from tests.unit.compose.helpers.project_data import container, fill, planned, specs_of, swarm

#: Such a service has no single home, so its files are uploaded.
GLOBAL = "deploy: {mode: global}"


def test_services_that_share_data_or_a_namespace_form_one_group(tmp_path: Path) -> None:
    plan = planned(
        tmp_path,
        a="volumes: [one:/d]",
        b="volumes: ['one:/d:ro', ./data:/e], restart: always",
        c="volumes: [./data/:/e], network_mode: 'service:vpn'",
        vpn="deploy: {placement: {constraints: [node.hostname==n2]}}",
        own="volumes: [/anonymous]",
        free="volumes: [nfs:/d, 'two:/e:ro', /var/run/docker.sock:/s, /etc/localtime:/l]",
        each="volumes: [one:/d], deploy: {labels: {swarmd.sticky: 'no'}}",
    )
    assert [tuple(group[:3]) for group in plan.groups] == [
        ("s_b", ["s_a", "s_b", "s_c", "s_vpn"], ["s_dir.data", "s_one"]),
        ("s_own", ["s_own"], ["s_at.own.anonymous"]),
    ]
    first = specs_of(plan)["s_a"]
    assert first["Labels"]["swarmd.shared-home"] == "s_b"
    assert first["TaskTemplate"]["Placement"] == {"Constraints": ["node.hostname==n2"]}


@pytest.mark.parametrize(
    ("there", "node"),
    [
        (swarm(), ""),
        (swarm("s_one@n2"), "n2"),
        (swarm("s_one@n1:left s_one@n2", "a@n2"), "n2"),
        (swarm("s_one@n1:left s_one@n2 s_one@n3:left", "a@n1 renamed@n2 other@n3"), "n2"),
        (swarm("s_one@n1:left s_one@n2", "a@n1 renamed@n2", silent="n1"), "n2"),
        (swarm("s_one@n1 s_one@n3:in-use"), "n3"),
        (swarm("s_one@n1:old-copy s_one@n3:idle"), "n3"),
        (swarm("s_one@n1:left", "a@n2", silent="n2"), "n2"),
    ],
)
def test_the_home_is_where_the_current_data_is(tmp_path: Path, there: Swarm, node: str) -> None:
    assert [one.node_id for one in planned(tmp_path, there, a="volumes: [one:/d]").groups] == [node]


@pytest.mark.parametrize("copies", ["s_one@n1", "s_one@n1:left"])
def test_no_copy_becomes_the_home_of_a_lost_slot(tmp_path: Path, copies: str) -> None:
    there = swarm(copies)
    mounts = "volumes: [one:/d]"
    there.volumes()["LostSlots"] = ["s_b.1"]
    (group,) = planned(tmp_path, there, a=mounts, b=mounts).groups
    assert (group.owner, group.node_id) == ("s_b", "")


@pytest.mark.parametrize(
    ("slot", "warned"), [("s_a.1", ["explain s_a"]), ("s_b.1", ["renamed"]), ("other_a.1", [])]
)
def test_a_start_without_lost_data_is_warned_of(
    tmp_path: Path, slot: str, warned: list[str]
) -> None:
    there = swarm()
    there.volumes()["LostSlots"] = [slot]
    warnings = planned(tmp_path, there, a="volumes: [one:/d]").warnings()
    assert all(words in text for words, text in zip(warned, warnings, strict=True))


@pytest.mark.parametrize(
    ("copies", "recorded", "node"),
    [
        ("s_one@n1 s_one@n3", "n3", "n3"),
        ("", "n3", "n3"),
        ("s_one@n1:old-copy s_one@n2", "", "n2"),
        ("s_other_one@n1 s_dir.data@n2", "", "n2"),
        ("named@n2", "", "n2"),
        ("s_one@n3 named@n2", "n3", None),
    ],
)
def test_a_proxy_goes_where_the_current_data_is(
    copies: str, recorded: str, node: str | None
) -> None:
    text = """
    services: {a: {image: a, labels: [traefik.enable=true], volumes: [/run/docker.sock:/s]}}
    volumes: {one: {}, two: {name: named}}
    """
    there = swarm(copies)
    for found in there.nodes.values():
        found["Status"] = {"State": "ready"}
    if recorded:
        there.volumes()["Kept"] = [{"Name": "s_one", "NodeID": recorded, "Condition": "present"}]
    loaded = load([("c.yml", text)], {}, is_compose=True)
    assert choose_proxy_node(loaded, "s", there, None) == node


def test_a_long_service_name_asks_for_a_shorter_project_name(tmp_path: Path) -> None:
    texts = {"c.yml": "services: {snuba-subscription-consumer-generic-metrics-sets: {image: a}}"}
    project = Project(name="sentry-self-hosted", folder=tmp_path, texts=texts, variables={})
    with pytest.raises(ComposeError, match=r"63 characters or fewer: .* with -p"):
        plan_data(project, project.load()[0], swarm())


def test_copies_in_use_are_refused_with_the_step_that_frees_them(tmp_path: Path) -> None:
    free = "volumes: [one:/d], deploy: {labels: {swarmd.sticky: 'no'}}"
    there = swarm("s_one@n1:in-use s_one@n2:in-use", services=specs_of(planned(tmp_path, a=free)))
    with pytest.raises(ComposeError, match=r"`swarmd down -p s`. To mark the one on n1 as old"):
        planned(tmp_path, there, a="volumes: [one:/d]")


def test_the_copy_of_a_service_that_runs_anywhere_does_not_count(tmp_path: Path) -> None:
    both = {
        "a": "volumes: [one:/d]",
        "b": "volumes: [one:/d], deploy: {labels: {swarmd.sticky: 'no'}}",
    }
    there = swarm(
        "s_one@n1:in-use s_one@n2:in-use",
        "a@n2",
        services=specs_of(planned(tmp_path, None, **both)),
    )
    assert [one.node_id for one in planned(tmp_path, there, **both).groups] == ["n2"]


def test_a_file_that_was_missing_at_first_is_uploaded_once_it_is_there(tmp_path: Path) -> None:
    mount = "volumes: [./app.toml:/app.toml]"
    there = swarm(services=specs_of(planned(tmp_path, a=mount)))
    fill(tmp_path, {"app.toml": b"x = 1"})
    plan = planned(tmp_path, there, a=mount)
    assert (list(plan.files.data.values()), plan.groups) == ([b"x = 1"], [])


@pytest.mark.parametrize(
    ("choice", "problem", "code"),
    [
        (
            HomeChoice(refusal=Refusal(Obstacle.UNSEARCHED, ["n2"], "s_one")),
            r"n2 may have volume s_one, and gave no list \(it hangs\)",
            ErrorCode.UNAVAILABLE,
        ),
        (HomeChoice(refusal=Refusal("eclipse")), r"\(eclipse\): upgrade swarmd", ComposeError.code),
        (HomeChoice(node_id="n4"), "n4 has joined meanwhile", ErrorCode.PLAN_OUTDATED),
    ],
)
def test_the_leaders_answer_counts_whatever_the_client_has_seen(
    tmp_path: Path, choice: HomeChoice, problem: str, code: ErrorCode
) -> None:
    missing = [{"NodeID": "n2", "Hostname": "n2", "Error": "it hangs"}]
    answer = HomeAnswer(choices=[choice], missing=missing)
    there = replace(swarm("s_one@n1"), ask_leader=lambda _query: answer)
    with pytest.raises(SwarmError, match=problem) as raised:
        planned(tmp_path, there, a="volumes: [one:/d]")
    assert raised.value.code is code


def test_a_deployed_group_keeps_its_owner_and_asks_no_node(tmp_path: Path) -> None:
    deployed = specs_of(planned(tmp_path, b="volumes: [one:/d, ./data:/e]"))
    fill(tmp_path, {"data/of-a-local-run": b"x"})
    there = LabelledSwarm(services=deployed, nodes=swarm(homes="b@n3").nodes, volumes=pytest.fail)
    plan = planned(
        tmp_path, there, a="volumes: [one:/d], restart: always", b="volumes: [one:/d, ./data:/e]"
    )
    assert plan.groups == [("s_b", ["s_a", "s_b"], ["s_dir.data", "s_one"], "n3", [])]
    assert not plan.files.data


@pytest.mark.parametrize(
    ("body", "there", "problem"),
    [
        ("volumes: [one:/d]", swarm("s_one@n1 s_one@n2"), "n1 and n2 each have a volume s_one"),
        ("volumes: [one:/d]", swarm("s_one@n1 s_one@n2", "a@n1"), "add swarmd.old-copy.s_one=yes"),
        (
            "volumes: [one:/d]",
            swarm("s_one@n1:left", "a@n1"),
            "only old data.*--label-rm swarmd.old",
        ),
        ("volumes: [one:/d]", swarm("s_one@n1", "a@n2", silent="n2"), "n2 may have its data"),
        (
            "volumes: [one:/d, two:/e]",
            swarm("s_one@n1 s_two@n2"),
            "s_one is on n1.*s_two is on n2.*service of its own",
        ),
        ("volumes: [one:/d]", swarm("s_one@n1", "b@n2", silent="n2"), "n2 may have its data"),
        ("volumes: [old:/d]", swarm(silent="n2"), "n2 may have volume old"),
        ("volumes: [./data:/d]", swarm(silent="n2"), "n2 may have volume s_dir.data"),
        ("volumes: [old:/d]", swarm(), "no node has the external volume old: run"),
        ("volumes: [old:/d, older:/e]", swarm(), "the external volume old, nor older: run"),
        ("volumes: [/srv/media:/d]", swarm(), "/srv/media .*on each node"),
        ("volumes: [one:/d], deploy: {mode: replicated-job}", swarm(), "cannot be kept with s_one"),
        ("volumes: ['../missing:/d:ro']", swarm(), "../missing is outside the project"),
        (r"volumes: ['.\conf:/c']", swarm(), "a path of Windows"),
        (r"volumes: ['C:\conf:/c:ro']", swarm(), "a path of Windows"),
        ("volumes: [one:/d, two:/d/]", swarm(), "two mounts are at /d"),
        ("volumes: [one:data]", swarm(), '"data" is no absolute path'),
        ("volumes: ['d:/data']", swarm(), "give the volume a longer name"),
        (
            f"volumes: [./data:/d, ./data/in:/e], {GLOBAL}",
            swarm(),
            "./data/in .* lies in ./data .* deploy.mode",
        ),
        (f"volumes: [./empty.json:/d], {GLOBAL}", swarm(), "./empty.json .*to write to"),
        (f"volumes: [./db:/d], {GLOBAL}", swarm(), "./db/a.db .*to write to"),
        (f"volumes: ['./huge:/d:ro'], {GLOBAL}", swarm(), "./huge is too large to upload"),
        (f"volumes: ['./many:/d'], {GLOBAL}", swarm(), "too large to upload.*named volume"),
        (
            f"volumes: ['./linked:/d:ro'], {GLOBAL}",
            swarm(),
            "link out.*leads out",
        ),
        (
            f"volumes: ['./linked/out:/d:ro'], {GLOBAL}",
            swarm(),
            r"out of the project by a link: .* \.\./out$",
        ),
        (
            f"volumes: ['./above/out:/d:ro'], {GLOBAL}",
            swarm(),
            "./above/out leads out of the project",
        ),
    ],
)
def test_a_plan_that_could_lose_or_split_data_is_refused(
    tmp_path: Path, body: str, there: Swarm, problem: str
) -> None:
    folder = tmp_path / "project"
    fill(
        folder, {"empty.json": b"", "db/a.db": b"SQLite format 3", "linked/a": b"a", "../out": b"a"}
    )
    fill(folder, {f"many/{number}": b"a" for number in range(101 * ("many" in body))})
    (folder / "linked/out").symlink_to(tmp_path / "out")
    (folder / "above").symlink_to(tmp_path)
    with (folder / "huge").open("wb") as file:
        file.truncate(10 << 30)
    with pytest.raises(ComposeError, match=f"c.yml:2: service a: volumes: .*{problem}"):
        planned(folder, there, a=body)


def test_files_are_uploaded_read_only_and_private_ones_as_secrets(tmp_path: Path) -> None:
    fill(tmp_path, {"a.conf": b"a", "site/x.key": b"k", "site/in/b": b"", "site/up/c": b"hidden"})
    plan = planned(
        tmp_path, a="volumes: ['./a.conf:/etc/a.conf:ro', './site:/www:ro', nfs:/www/up]"
    )
    found = container(plan)

    def targets(references: Sequence[Any]) -> dict[str, int]:
        return {one["File"]["Name"]: one["File"]["Mode"] for one in references}

    assert targets(found["Configs"]) == {"/etc/a.conf": 0o444, "/www/in/b": 0o444}
    assert targets(found["Secrets"]) == {"/www/x.key": 0o400}
    empty = {"Type": "tmpfs", "Target": "/www", "ReadOnly": True, "TmpfsOptions": {"Mode": 0o755}}
    assert found["Mounts"][0] == empty
    assert "  ./site/x.key" in list(plan.lines())
    assert not plan.groups


def test_the_files_of_a_private_folder_are_secrets(tmp_path: Path) -> None:
    fill(tmp_path, {"tls/a.pem": b"a", "tls/private/in/b.pem": b"b"})
    (tmp_path / "tls/private").chmod(0o750)
    found = container(planned(tmp_path, a="volumes: ['./tls:/tls:ro']"))
    assert [one["File"]["Name"] for one in found["Configs"]] == ["/tls/a.pem"]
    assert [one["File"]["Name"] for one in found["Secrets"]] == ["/tls/private/in/b.pem"]


def test_a_path_outside_the_project_is_uploaded_if_the_file_names_it(tmp_path: Path) -> None:
    fill(tmp_path, {"project/a": b"a", "kept/b": b"b"})
    (tmp_path / "out").symlink_to(tmp_path / "kept")
    (tmp_path / "linked").symlink_to(tmp_path / "project")
    plan = planned(tmp_path / "linked", a="volumes: ['../out:/out:ro', './a:/a:ro']")
    assert sorted(plan.files.data.values()) == [b"a", b"b"]
    assert "  ../out/b" in list(plan.lines())


def test_the_plan_shows_a_path_in_the_home_as_it_was_written(tmp_path: Path) -> None:
    fill(tmp_path, {"home/x/a": b"a"})
    assert "  ~/x/a" in list(planned(tmp_path / "project", a="volumes: ['~/x:/x:ro']").lines())


def test_a_directory_of_a_named_node_is_made_there(tmp_path: Path) -> None:
    pinned = "volumes: [/srv/m:/d], deploy: {placement: {constraints: [node.hostname==n1]}}"
    plan = planned(tmp_path, a=pinned, b="volumes: ['/srv/m/in:/d:ro']")
    assert plan.groups[0].services == ["s_a", "s_b"]
    assert container(plan)["Mounts"][0]["BindOptions"] == {"CreateMountpoint": True}


def test_down_does_not_mistake_foreign_volumes_for_its_own(tmp_path: Path) -> None:
    plan = planned(tmp_path, swarm("old@n1"), a="volumes: [one:/d, old:/e, /f]")
    is_own = own_volumes("s", swarm(services=specs_of(plan)), plan.files.loaded, are_its_files=True)
    names = ["s_one", "s_two", "s_at.a.f", "old", "s_one2", "s_eu_one", "s_one-before-1"]
    assert list(filter(is_own, names)) == names[:3]


def test_a_caller_who_may_not_label_nodes_is_refused_only_if_a_home_must_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_args: object) -> None:
        raise ApiError(403, "it concerns the whole swarm")

    client = Client(f"unix://{tmp_path}/socket")
    monkeypatch.setattr(
        client, "get", lambda _: {"Spec": {"Labels": {}}, "ID": "n1", "Version": {"Index": 1}}
    )
    monkeypatch.setattr(client, "post", refuse)
    for there in (swarm(), swarm("s_one@n2", "a@n2")):
        assert not list(list_homes(planned(tmp_path, there, a="volumes: [one:/d]")))
    (step,) = list_homes(planned(tmp_path, swarm("s_one@n2", "a@n2"), b="volumes: [one:/d]"))
    with pytest.raises(PreconditionError, match=r"on n2.*administrator.*swarmd.home.s_b.1=yes"):
        set_home(client, step)


def test_the_projects_variables_may_come_from_a_named_pipe(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / ".env")
    threading.Thread(target=pipe.write_text, args=["A=1"], daemon=True).start()
    project = find(Asked(name="s", directory=str(tmp_path)), {}, pytest.fail, needs_files=False)
    assert project.variables["A"] == "1"


def test_a_data_directory_on_a_silent_node_does_not_become_an_upload(tmp_path: Path) -> None:
    fill(tmp_path, {"data/of-a-local-run": b"x"})
    with pytest.raises(PreconditionError, match=r"n2 may have volume s_dir\.data"):
        planned(tmp_path, swarm(homes="a@n2", silent="n2"), a="volumes: [./data:/d]")


def test_a_refused_mount_is_reported_in_the_file_that_has_it(tmp_path: Path) -> None:
    texts = {
        "main.yml": "services:\n  web:\n    image: a\n    volumes: [/srv/media:/d]",
        "override.yml": "services: {web: {image: b}}",
    }
    project = Project(name="s", folder=tmp_path, texts=texts, variables={})
    with pytest.raises(ComposeError, match=r"main\.yml:4.*--node NODE"):
        plan_data(project, project.load()[0], swarm())
