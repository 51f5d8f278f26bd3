"""Paths that lie in one another share a volume, whichever way the project names them."""

import cProfile
import json
import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from swarmd.compose import ComposeError
from swarmd.compose.project.binds import Location, keep_binds
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import name_folder_volume
from swarmd.compose.render import render
from swarmd.deploy.planner._binds import plan_binds
from swarmd.deploy.planner.data import DataPlan, plan_data
from swarmd.deploy.planner.folders import FolderPlanner
from swarmd.deploy.project import Project
from swarmd.errors import SwarmError
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm
from tests.unit.compose.helpers.planned_paths import plan_folder
from tests.unit.compose.helpers.project_data import container, fill, specs_of
from tests.unit.compose.helpers.random_projects import make_project

FILES = dict.fromkeys(["conf/app.ini", "conf/in/a", "keys/token", "../shared/a"], b"text")
TOKEN = {"secrets": {"token": {"file": "./keys/token"}}}
AFTER_A = {"depends_on": ["a"]}
GLOBAL = {"deploy": {"mode": "global"}}
STORE = {"volumes": {"store": {"driver_opts": {"type": "none", "o": "bind", "device": "./store"}}}}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    fill(tmp_path / "project", FILES)
    return tmp_path / "project"


def make_swarm(services: Mapping = {}, volumes: Collection[str] = (), engine: str = "29") -> Swarm:
    node = {
        "Description": {"Hostname": "n1", "Engine": {"EngineVersion": engine}},
        "Spec": {"Availability": "active", "Labels": {}},
    }
    copies = [{"Name": n, "NodeID": "n1", "State": "idle", "Driver": "local"} for n in volumes]
    return LabelledSwarm(
        services=services,
        nodes={"n1": node},
        volumes=lambda: {"Volumes": copies, "Missing": []},
    )


def make_files(folder: Path, top: Mapping = {}, **services: str | dict) -> Project:
    """A service is its keys, or only its mounts."""
    keys = {
        name: {"image": "a"} | ({"volumes": body.split()} if isinstance(body, str) else body)
        for name, body in services.items()
    }
    text = json.dumps({"services": keys, **top}, indent=1)
    return Project(name="s", folder=folder, texts={"c.yml": text}, variables={"HOME": "/nowhere"})


def plan(folder: Path, there: Swarm | None = None, top: Mapping = {}, **services) -> DataPlan:
    project = make_files(folder, top, **services)
    return plan_data(project, project.load()[0], there or make_swarm())


def list_places(made: DataPlan, service: str) -> str:
    """Each mount's volume, with its subpath."""
    return " ".join(
        f"{mount.get('Source', mount['Type'])}/{mount.get('VolumeOptions', {}).get('Subpath', '')}".removeprefix(
            "s_dir."
        ).rstrip("/")
        for mount in container(made, f"s_{service}").get("Mounts", ())
    )


def list_notes(made: DataPlan) -> str:
    return "\n".join(map(str, made.files.loaded.notes))


@pytest.mark.parametrize(
    ("outer", "inner", "places"),
    [
        ("./data:/d", "./data/db:/db", "data, data/db"),
        ("./data:/d:ro", "./data/db:/db ./data/db/wal:/wal", "data, data/db data/db/wal"),
        ("./conf:/c", "./conf/app.ini:/a:ro ./conf/in:/in:ro", "conf, conf/app.ini conf/in"),
        ("./conf:/c:ro", "./conf/app.ini:/a:rw", "conf, conf/app.ini"),
        ("./conf:/c:ro", "./conf/app.ini:/a", "tmpfs, "),
        ("./conf:/c:ro", "./conf/in:/in:ro", "tmpfs, tmpfs"),
        ("./data:/d ./data/db:/d/db", "./data/db/wal:/wal", "data data.db, data.db/wal"),
        ("./data:/d", "./database:/db", "data, database"),
    ],
)
def test_a_tree_is_one_volume_or_is_sent(folder: Path, outer: str, inner: str, places: str) -> None:
    made = plan(folder, a=outer, b=inner)
    assert f"{list_places(made, 'a')}, {list_places(made, 'b')}" == places
    assert list_notes(made) == ""


def test_a_hidden_folder_is_sent_if_a_part_shows_it(folder: Path) -> None:
    made = plan(folder, a="./data:/d /d/x/cache /d/y", b="./data/x:/x")
    assert [set(found.covered) for found in made.files.folders] == [{"y"}]
    assert [group.services for group in made.groups] == [["s_a", "s_b"]]


@pytest.mark.parametrize("is_missing", [False, True])
def test_a_secret_in_a_written_folder_is_that_file(folder: Path, is_missing: bool) -> None:
    if is_missing:
        (folder / "keys/token").unlink()
    made = plan(folder, top=TOKEN, a="./keys:/k", b={"secrets": ["token"], **AFTER_A})
    (mount,) = container(made, "s_b")["Mounts"]
    assert (mount["Target"], mount["ReadOnly"]) == ("/run/secrets/token", True)
    assert list_places(made, "b") == "keys/token"
    assert not made.specs(made.files.loaded).secrets.specs
    assert made.files.parts == {"s_dir.keys": [("token", is_missing)]}


@pytest.mark.parametrize(
    ("section", "mode", "effect"),
    [
        ("configs", 0o600, "every user"),
        ("configs", 0o750, "every user"),
        ("configs", 0o755, "it is not executable"),
        ("secrets", 0o755, "it is not executable"),
    ],
)
def test_the_first_plan_says_how_a_copy_keeps_its_mode(
    folder: Path, section: str, mode: int, effect: str
) -> None:
    file = folder / "keys/token"
    file.chmod(mode)
    top = {section: TOKEN["secrets"]}
    made = plan(folder, top=top, a={section: ["token"]})
    assert re.search(f"./keys/token .*mode 444 .* {mode:o}.*{effect}", list_notes(made))
    deployed = make_swarm(made.specs(made.files.loaded).services)
    assert list_notes(plan(folder, deployed, top, a={section: ["token"]})) == ""

    keys = list_notes(made).split("`")[1]
    text = f"""
        services: {{a: {{image: a, {section}: [{{source: token, {keys}}}]}}}}
        {section}: {{token: {{file: ./keys/token}}}}
    """
    project = Project(name="s", folder=folder, texts={"c.yml": text}, variables={})
    followed = plan_data(project, project.load()[0], make_swarm())
    (reference,) = container(followed, "s_a")[section.capitalize()]
    assert reference["File"]["Mode"] == mode & 0o555
    assert mode & 0o004 or reference["File"]["UID"] == str(file.stat().st_uid)
    assert list_notes(followed) == ""


@pytest.mark.parametrize("option", ["", ":ro"])
@pytest.mark.parametrize("files", [{f"{n}.jpg": b"a" for n in range(101)}, {"a": b"a" * 1_500_000}])
def test_a_large_folder_outside_the_project_can_stay_on_its_node(
    folder: Path, option: str, files: dict[str, bytes]
) -> None:
    pictures = folder.parent / "Pictures"
    fill(pictures, files)
    with pytest.raises(ComposeError, match=r"absolute path .* and add --node") as refusal:
        plan(folder, a=f"../Pictures:/photos{option}")
    assert "move the folder away" not in str(refusal.value)
    (mount,) = container(plan(folder, a=f"{pictures}:/photos{option}"), "s_a")["Mounts"]
    assert (mount["Type"], mount["Source"]) == ("bind", str(pictures))


def test_a_missing_secret_that_nothing_can_have_created_is_refused(folder: Path) -> None:
    (folder / "keys/token").unlink()
    with pytest.raises(ComposeError, match=r"secrets\.token\.file: .*keys/token"):
        plan(folder, top=TOKEN, a="./keys:/k", b={"secrets": ["token"]})


@pytest.mark.parametrize(
    ("mount", "keys", "engine", "cause"),
    [
        ("./keys:/k", GLOBAL, "29", "b cannot stay with a volume: remove its deploy.mode"),
        ("./keys:/k", {}, "20.10", "the engine of n1 is older than 26: upgrade it"),
        (".:/app", {}, "29", "that is the whole project"),
    ],
)
def test_a_secret_that_stays_a_copy_is_named(folder: Path, mount, keys, engine, cause) -> None:
    there = make_swarm(engine=engine)
    made = plan(folder, there, TOKEN, a=mount, b={"secrets": ["token"], **keys})
    assert [found["SecretName"] for found in container(made, "s_b")["Secrets"]] == ["s_token"]
    assert re.search(rf"\./keys/token is a copy .* because {cause}", list_notes(made))


def test_a_deployed_secret_stays_one(folder: Path) -> None:
    services = {"a": "./keys:/k", "b": {"secrets": ["token"]}}
    deployed = specs_of(plan(folder, make_swarm(engine="20.10"), TOKEN, **services))
    made = plan(folder, make_swarm(deployed), TOKEN, **services)
    assert specs_of(made) == deployed
    assert "because it is deployed so" in list_notes(made)


def test_the_advice_to_add_rw_works_for_nested_uploads(folder: Path) -> None:
    inner = "./conf/app.ini:/a"
    made = plan(folder, make_swarm(engine="20.10"), a="./conf:/c", b=inner)
    assert "add :rw" in made.files.lines[0]
    there = make_swarm(specs_of(made))
    assert specs_of(plan(folder, there, a="./conf:/c", b=inner)) == specs_of(made)
    assert list_places(plan(folder, there, a="./conf:/c:rw", b=inner), "a") == "conf"


@pytest.mark.parametrize(
    ("outer", "inner", "there", "cause"),
    [
        ("./data:/d", "./data/db:/db", make_swarm(engine="20.10"), "older than 26"),
        ("./data:/d:ro", "./data/db:/db", make_swarm(volumes=["s_dir.data.db"]), "of its own"),
        ("../shared:/d:ro", "../shared/db:/db", make_swarm(), "outside the project"),
    ],
)
def test_a_refusal_has_both_lines_and_a_remedy_that_works(
    folder, outer, inner, there, cause
) -> None:
    with pytest.raises(ComposeError, match=cause) as raised:
        plan(folder, there, a=outer, b=inner)
    lines = make_files(folder, a=outer, b=inner).texts["c.yml"].splitlines()
    named = [lines[int(number) - 1] for number in re.findall(r"\(c.yml:(\d+)\)", str(raised.value))]
    assert ["/db:/db" in named[0], outer in named[1]] == [True, True]
    (added,) = re.findall("`(.*)` to the volumes of a", str(raised.value))
    mended = plan(folder, there, a=f"{outer} {added}", b=inner)
    assert list_places(mended, "a").split()[-1] == list_places(mended, "b")


@pytest.mark.parametrize(
    ("inner", "problem"),
    [
        ("./conf/app.ini:/a ./conf/app.ini/b:/b", "which is a file"),
        ("./conf/linked:/a", "a link leads out of that folder"),
        ("./conf/absolute:/a", "a link leads out of that folder"),
        ("./conf/returning:/a", "a link leads out of that folder"),
        ("./conf/returning/a:/a:rw", "a link leads out of that folder"),
        ("./conf/indirect:/a", "a link leads out of that folder"),
        ("./conf/made:/a:ro", "create an empty one"),
    ],
)
def test_a_part_that_no_volume_can_show_is_refused(folder: Path, inner: str, problem: str) -> None:
    (folder / "conf/linked").symlink_to("../keys")
    (folder / "conf/absolute").symlink_to(folder / "conf/in")
    (folder / "conf/returning").symlink_to("../conf/in")
    (folder / "conf/indirect").symlink_to("absolute")
    with pytest.raises(ComposeError, match=problem):
        plan(folder, a="./conf:/c:rw", b={"volumes": inner.split(), **AFTER_A})


def test_a_link_that_stays_in_the_folder_is_a_part(folder: Path) -> None:
    (folder / "conf/in/up").symlink_to("../in")
    assert list_places(plan(folder, a="./conf:/c:rw", b="./conf/in/up:/a"), "b") == "conf/in/up"


@pytest.mark.parametrize(
    ("outer", "other", "is_advised"),
    [
        ("./conf:/c", "", True),
        ("./conf:/c", "./conf/in:/in:ro", True),
        ("./conf:/c:rw", "", False),
        ("./many:/c", "", False),
        ("./large:/c", "", False),
        ("./conf:/c", "./conf/in:/in", False),
        (".:/app:ro", "./certbot:/etc/letsencrypt", False),
    ],
)
def test_ro_is_advised_only_where_it_ends_the_tie(folder: Path, outer, other, is_advised) -> None:
    fill(folder, {f"many/{number}": b"x" for number in range(150)} | {"large/a": b"x" * 2**21})
    files = plan(folder, a=outer, b=other).files
    (found,) = files.folders
    assert (found.volume in files.uploadable) == is_advised
    if not outer.endswith(":rw"):
        followed = plan(folder, a=f"{outer.removesuffix(':ro')}:ro", b=other)
        assert bool(followed.groups) != is_advised


def test_folders_below_home_that_one_service_has_apart_stay_so(folder: Path) -> None:
    mounts = "~/web:/w ~/web/cron:/c"
    deployed = specs_of(plan(folder, make_swarm(engine="20.10"), a=mounts))
    made = plan(folder, make_swarm(deployed), a=mounts)
    assert specs_of(made) == deployed
    assert re.search(r"~/web/cron .*volume of its own.* ~/web ", list_notes(made))


def test_a_service_on_all_nodes_cannot_have_a_part(folder: Path) -> None:
    with pytest.raises(ComposeError, match=r"lies in \./data .* remove its deploy\.mode$"):
        plan(folder, a="./data:/d", b={"volumes": ["./data/db:/db"], **GLOBAL})


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("outer", ["", "./data:/d ./data/db:/d/db"])
def test_a_part_stays_in_its_volume_if_the_folder_shows_it_no_more(folder, outer, is_down) -> None:
    deployed = specs_of(plan(folder, a="./data:/d", b="./data/db:/db"))
    there = make_swarm({} if is_down else deployed, ["s_dir.data"])
    made = plan(folder, there, a=outer, b="./data/db:/db")
    assert list_places(made, "b") == "data/db"
    assert [set(found.covered) for found in made.files.folders] == [set() if outer else {"."}]


def test_a_part_does_not_move_into_a_folder_further_out(folder: Path) -> None:
    there = make_swarm(specs_of(plan(folder, a="./x/data:/d", b="./x/data/db:/db")))
    with pytest.raises(ComposeError, match=r"add `\./x/data:/x/data` to the volumes of a"):
        plan(folder, there, a="./x:/x", b="./x/data/db:/db")
    mended = plan(folder, there, a="./x:/x ./x/data:/x/data", b="./x/data/db:/db")
    assert list_places(mended, "b") == "x.data/db"


def test_a_secret_is_found_that_a_service_of_another_profile_has_generated(folder: Path) -> None:
    setup = {"volumes": ["./keys:/k"], "profiles": ["setup"]}
    made = plan(
        folder, make_swarm(volumes=["s_dir.keys"]), TOKEN, a=setup, b={"secrets": ["token"]}
    )
    assert list_places(made, "b") == "keys/token"


def make_tool(mount: str) -> dict:
    return {"volumes": [mount], "profiles": ["tools"]}


def plan_with_tools(folder: Path, there: Swarm, **services) -> DataPlan:
    project = make_files(folder, **services)
    return plan_data(project, project.load(["tools"])[0], there)


@pytest.mark.parametrize(
    ("reader", "tool", "place"),
    [
        ("./certs:/c:ro", "./certs:/c", "certs"),
        ("./certs:/c:ro", "./certs/live:/c", "certs"),
        ("store:/c:ro", "store:/c", "store"),
        ("./certs:/c:ro", "./certs:/c:ro", "tmpfs"),
        ("./certs:/c:ro", "./other:/c", "tmpfs"),
        ("./conf:/c:ro", "./conf:/c", "tmpfs"),
        ({"volumes": ["./certs:/c:ro"], **GLOBAL}, "./certs:/c", "tmpfs"),
        ({"volumes": ["./certs:/c:ro"], "deploy": {"replicas": 2}}, "./certs:/c", "tmpfs"),
    ],
)
def test_an_empty_folder_awaits_the_writes_of_another_profile(folder, reader, tool, place) -> None:
    made = plan(folder, top=STORE, web=reader, tool=make_tool(tool))
    assert (list_places(made, "web"), list_notes(made).count("is a copy")) == (place, 0)


@pytest.mark.parametrize(
    ("reader", "writer", "place"),
    [
        ("./conf", "./conf", "conf"),
        ("./conf", "./conf/in", "conf"),
        ("./conf/in", "./conf", "conf/in"),
    ],
)
def test_a_copy_that_another_profile_has_outdated_is_named_with_a_remedy(
    folder, reader, writer, place
) -> None:
    services = {"web": f"{reader}:/c:ro", "tool": make_tool(f"{writer}:/c")}
    deployed = specs_of(plan(folder, **services))
    there = make_swarm(deployed, ["s_dir.conf"])
    made = plan(folder, there, **services)
    assert specs_of(made) == deployed
    assert "To share that, run `swarmd up --profile tools web` once" in list_notes(made)

    shared = {"s_web": specs_of(plan_with_tools(folder, there, **services))["s_web"]}
    for specs in (shared, {}):  # the next `up`, and one after `down`
        made = plan(folder, make_swarm(specs, ["s_dir.conf"]), **services)
        assert (list_places(made, "web"), list_notes(made).count("is a copy")) == (place, 0)


@pytest.mark.parametrize("tool", [".:/all", "./other:/o"])
def test_the_nearest_volume_holds_a_path_after_down(folder: Path, tool: str) -> None:
    there = make_swarm(volumes=["s_dir.conf", f"s_{name_folder_volume('.')}"])
    made = plan(folder, there, a="./conf:/c", b="./conf/in:/in:ro", tool=make_tool(tool))
    assert (list_places(made, "a"), list_places(made, "b")) == ("conf", "conf/in")


def test_a_profile_that_writes_elsewhere_makes_no_part_of_an_upload(folder: Path) -> None:
    there = make_swarm(volumes=["s_dir.conf"])
    made = plan(folder, there, a="./conf/in:/in:ro", tool=make_tool("./other:/o"))
    assert list_places(made, "a") == "tmpfs"


def test_one_refusal_has_the_remedy_for_all_volumes_in_a_new_folder(folder: Path) -> None:
    there = make_swarm(volumes=["s_dir.data.db", "s_dir.data.up"])
    inner = "./data/db:/db ./data/up:/up"
    with pytest.raises(ComposeError) as raised:
        plan(folder, there, a="./data:/d:ro", b=inner)
    added = " ".join(re.findall("`([^`]*)` to the volumes of a", str(raised.value)))
    mended = plan(folder, there, a=f"./data:/d:ro {added}", b=inner)
    assert list_places(mended, "a") == "tmpfs data.db data.up"


@pytest.mark.parametrize(
    ("before", "after"),
    [("./data/pg", "./data/postgres"), ("./data", "./data/pg"), ("./data/pg", "./data")],
)
def test_a_mount_that_moves_within_its_volume_is_warned_of_once(folder, before, after) -> None:
    there = make_swarm(specs_of(plan(folder, a="./data:/d:ro", b=f"{before}:/db")))
    made = plan(folder, there, a="./data:/d:ro", b=f"{after}:/db")
    assert f"{after} takes the place of {before}, but" in list_notes(made)
    again = plan(folder, make_swarm(specs_of(made)), a="./data:/d:ro", b=f"{after}:/db")
    assert list_notes(again) == ""


@pytest.mark.parametrize(
    ("linked", "other", "target"),
    [
        ("./link:/l", "./conf:/c:ro", "./conf"),
        ("./link:/l:ro", "./conf/in:/c", "./conf"),
        ("./link/in:/l:ro", "./conf:/c", "./conf/in"),
        ("./link:/l", "./conf:/c", "./conf"),
        ("./link:/l:ro", "./conf:/c:ro", ""),
        ("./link/in:/l:ro", "./conf:/c /c/in", ""),
        ("./link:/l", "./keys:/c", ""),
    ],
)
def test_a_link_into_a_written_folder_is_named_with_a_remedy(folder, linked, other, target) -> None:
    (folder / "link").symlink_to("conf")
    notes = list_notes(plan(folder, a=linked, b=other))
    assert re.findall("symbolic link.*: write (.*) instead", notes) == ([target] if target else [])
    if target:
        mended = plan(folder, a=f"{target}:{linked.partition(':')[2]}", b=other)
        assert ([found.volume for found in mended.files.folders], list_notes(mended)) == (
            ["s_dir.conf"],
            "",
        )


def test_no_advice_leaves_the_data_of_a_link_behind(folder: Path) -> None:
    (folder / "link").symlink_to("conf")
    made = plan(folder, make_swarm(volumes=["s_dir.link"]), a="./link:/l", b="./conf:/c")
    (note,) = made.files.loaded.notes
    assert ("symbolic link" in note.text, "instead" in note.text) == (True, False)


def test_the_owner_and_mode_that_a_shared_secret_loses_are_named(folder: Path) -> None:
    owned = {"secrets": [{"source": "token", "uid": "33", "mode": 0o400}]}
    assert "remove uid, mode" in list_notes(plan(folder, top=TOKEN, a="./keys:/k", b=owned))
    assert list_notes(plan(folder, top=TOKEN, a="./keys:/k:ro", b=owned)) == ""
    assert list_notes(plan(folder, top=TOKEN, a="./keys:/k", b={"secrets": ["token"]})) == ""


def test_an_absolute_device_in_the_project_is_named_until_its_volume_exists(folder: Path) -> None:
    options = {"type": "none", "o": "bind", "device": f"{folder}/conf"}
    top = {"volumes": {"store": {"driver_opts": options}}}
    assert "mount ./conf instead of store" in list_notes(plan(folder, top=top, a="store:/s:ro"))
    assert list_notes(plan(folder, make_swarm(volumes=["s_store"]), top, a="store:/s:ro")) == ""
    assert list_notes(plan(folder, top=top, a="./conf:/s:ro")) == ""


def test_a_relative_device_is_a_folder_of_the_project(folder: Path) -> None:
    made = plan(folder, top=STORE, a="store:/s", b="./store/in:/in")
    assert (list_places(made, "a"), list_places(made, "b")) == ("store", "store/in")
    assert "device_path" not in render(made.files.loaded)
    kept = plan(folder, make_swarm(volumes=["s_store"]), STORE, a="store:/s")
    assert list_places(kept, "a") == "s_store"
    assert "mount ./store instead" in list_notes(kept)


@pytest.mark.parametrize("is_read_only", [False, True])
def test_create_host_path_false_needs_the_path_here_or_in_the_swarm(folder, is_read_only) -> None:
    mount = {"type": "bind", "source": "./rows", "target": "/r", "read_only": is_read_only}
    strict = {"volumes": [mount | {"bind": {"create_host_path": False}}]}
    with pytest.raises(
        ComposeError, match=r"\./rows does not exist, and create_host_path is false"
    ):
        plan(folder, a=strict)
    deployed = specs_of(plan(folder, a={"volumes": [mount]}))
    assert specs_of(plan(folder, make_swarm(deployed), a=strict)) == deployed
    (folder / "rows").mkdir()
    assert specs_of(plan(folder, a=strict)) == deployed


def test_create_host_path_false_holds_for_a_path_of_the_node(folder: Path) -> None:
    mount = {"type": "bind", "source": "/srv/rows", "target": "/r"}
    pinned = {"deploy": {"placement": {"constraints": ["node.hostname==n1"]}}}
    strict = {"volumes": [mount | {"bind": {"create_host_path": False}}], **pinned}
    assert container(plan(folder, a=strict))["Mounts"][0]["BindOptions"] == {}
    lenient = plan(folder, a={"volumes": [mount], **pinned})
    assert container(lenient)["Mounts"][0]["BindOptions"] == {"CreateMountpoint": True}
    deployed = specs_of(lenient)
    assert specs_of(plan(folder, make_swarm(deployed), a=strict)) == deployed


def test_any_project_is_planned_the_same_once_it_is_deployed(tmp_path: Path) -> None:
    planned = 0
    for seed in range(150):
        make_project(seed, is_plain=False).write(folder := tmp_path / str(seed) / "project")
        try:
            first = plan_folder(folder)
        except ComposeError:
            continue
        planned += 1
        assert plan_folder(folder, first["services"], first["folders"]) == first, seed
        assert plan_folder(folder, {}, first["folders"]) == first, seed
    assert planned > 75


SHAPES = {
    "parts": lambda n: {"a": "./data:/d"} | {f"s{i}": f"./data/{i}:/d" for i in range(n)},
    "folders": lambda n: {f"s{i}": f"./data/{i}:/d" for i in range(n)},
    "one folder": lambda n: {f"s{i}": "./data:/d" for i in range(n)},
    "one service": lambda n: {"a": " ".join(f"./d/{i}:/d/{i} ./e/{i}:/e/{i}:ro" for i in range(n))},
}


def count_calls(folder: Path, services: Mapping) -> int:
    """Of the first plan, and of the next."""
    project = make_files(folder, **services)
    loaded = project.load()[0]
    with cProfile.Profile(builtins=False) as profile:
        first = plan_data(project, loaded, make_swarm())
        list(FolderPlanner(None, first).plan.lines())
        FolderPlanner(None, plan_data(project, loaded, make_swarm(specs_of(first))))
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize("shape", SHAPES)
def test_ten_times_the_mounts_cost_at_most_twelve_times_the_planning(folder, shape: str) -> None:
    count_calls(folder, SHAPES[shape](1))  # it imports what is needed
    assert count_calls(folder, SHAPES[shape](200)) <= 12 * count_calls(folder, SHAPES[shape](20))


@pytest.mark.parametrize("file", ["../shared/a", "../shared/missing"])
def test_a_repository_shares_no_secret_from_outside_it(folder: Path, file: str) -> None:
    """A volume with the name for the folder around it must not make that folder be sent."""
    top = {"secrets": {"token": {"file": file}}}
    later = {"profiles": ["later"], "volumes": ["../shared:/s"]}
    project = make_files(folder, top, a={"secrets": ["token"]}, b=later)
    project = replace(project, root=folder)
    there = make_swarm(volumes=[f"s_{name_folder_volume('../shared')}"])
    with pytest.raises(SwarmError, match="leads out of the repository"):
        plan_data(project, project.load()[0], there)


@pytest.mark.parametrize("subpath", ["../conf", "a/../..", "/etc"])
def test_the_subpath_of_a_device_stays_inside_it(folder: Path, subpath: str) -> None:
    mount = {"type": "volume", "source": "store", "target": "/s", "volume": {"subpath": subpath}}
    with pytest.raises(ComposeError, match="write a relative path within the volume"):
        plan(folder, top=STORE, a={"volumes": [mount]})


def bind(project: Project, locations: Mapping = {}) -> DataPlan:
    loaded, _ = keep_binds(project.load()[0], locations, {}, is_take_over=False)
    return plan_data(project, loaded, make_swarm())


def test_a_secret_in_a_bound_folder_is_a_copy_with_a_remedy(folder: Path) -> None:
    top = {"x-swarmd-bind": ["./keys"]}
    locations = {"./keys": Location("n1", "/srv/keys", is_writable=True)}
    made = bind(make_files(folder, top | TOKEN, a="./keys:/k", b={"secrets": ["token"]}), locations)
    assert "./keys/token is a copy from this machine" in list_notes(made)

    (advised,) = re.findall("mount `(.*)` instead, and keep b on n1", list_notes(made))
    made = bind(make_files(folder, top, a="./keys:/k", b=advised), locations)
    (mount,) = container(made, "s_b")["Mounts"]
    assert (mount["Source"], mount["Target"]) == ("/srv/keys/token", "/run/secrets/token")
    assert "is a copy" not in list_notes(made)


@pytest.mark.parametrize(("mode", "is_noted"), [("rw", True), ("ro", False)])
def test_a_secret_in_a_written_path_of_the_node_is_noted(folder, mode: str, is_noted: bool) -> None:
    top = {"secrets": {"token": {"file": "/srv/keys/token"}}}
    project = make_files(folder, top, a=f"/srv/keys:/k:{mode}", b={"secrets": ["token"]})
    loaded, _ = plan_binds(None, "s", project.load()[0], make_swarm())
    assert any("`/srv/keys/token:" in note.text for note in loaded.notes) is is_noted
