"""Paths that stay bind mounts of their host, for a client that has the project elsewhere."""

import json
from pathlib import Path

import pytest

from tests.unit.advice.compose_blog import ID, IMAGE_ID, TAKE_OVER, Blog
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

ON_HOST = ("bind", "/srv/blog/media")


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    monkeypatch.setenv("HOME", str(site.folder.parent / "home"))
    return Blog(site, monkeypatch)


def find_mount(blog: Blog) -> tuple[str, str]:
    view = blog.manager.daemon.view()
    (task,) = (task for task in view.tasks() if task.is_wanted and task.is_running)
    assert task.node_id == blog.host.node_id
    mounts = view.spec_of(task).task_template.container_spec.mounts
    return next((mount.type, mount.source) for mount in mounts if mount.target == "/media")


@pytest.mark.parametrize("path", ["./consume", "../data/notes", "~/notes"])
def test_a_path_stays_on_its_host_and_is_remembered(blog: Blog, path: str, monkeypatch) -> None:
    user = blog.user
    manager = blog.manager
    blog.write_file(volumes=["rows:/rows", f"{path}:/media"])
    if path == "./consume":
        line = "x-swarmd-bind: [./consume]"
        assert f"`{line}`" in user.run(manager, f"{TAKE_OVER} --dry-run").err
        Path("compose.override.yaml").write_text(line)
    assert f"{path} stays /srv/blog/media on h2" in user.ok(manager, TAKE_OVER)
    assert find_mount(blog) == ON_HOST
    assert not [name for name in blog.engine.volumes if "_dir." in name]

    del blog.engine.containers[ID], blog.engine.sources[ID]
    monkeypatch.setenv("HOME", "/home/colleague")
    assert "Nothing had to change" in user.ok(manager, "swarmd up")
    assert "so db cannot run on h1" in user.refused(manager, "swarmd up --node h1")
    assert "node.hostname==h2" in user.refused(manager, "swarmd volume move blog_db.1 h1")
    assert path not in user.ok(manager, "swarmd down")
    user.ok(manager, "swarmd up")
    assert find_mount(blog) == ON_HOST


def test_a_folder_is_listed_after_its_take_over_and_a_label_chooses_no_path(blog: Blog) -> None:
    user = blog.user
    manager = blog.manager
    override = Path("compose.override.yaml")
    blog.take_over()
    manager.engine.images.add(IMAGE_ID)
    override.write_text("x-swarmd-bind: [./media]")
    user.ok(manager, "swarmd volume move blog_db.1 h1")
    user.follow(manager, user.refused(manager, "swarmd up"))
    assert "no service mounts volume blog_dir.media" in user.run(manager, "swarmd up").err
    assert find_mount(blog) == ON_HOST
    override.unlink()
    assert "./media is no longer /srv/blog/media on h2" in user.run(manager, "swarmd up").err
    assert find_mount(blog) == ("volume", "blog_dir.media")

    del blog.engine.containers[ID], blog.engine.sources[ID]
    override.write_text("x-swarmd-bind: [./media]")
    label = "io.swarmd.project.binds=" + json.dumps({"./media": ["h2", "/x"]})
    for flag in (f"--label-add '{label}'", "--mount-add type=bind,src=/srv/other,dst=/x,ro"):
        user.ok(manager, f"swarmd service update -d {flag} blog_db")
        assert "write the absolute path" in user.refused(manager, "swarmd up")


def test_a_new_project_names_its_path_and_node(blog: Blog) -> None:
    up = "swarmd up -p new"
    override = Path("compose.override.yaml")
    Path("other.yaml").write_text("x-swarmd-bind: [./media/in]\nservices: {}")
    blog.write_file(volumes=["./media:/media", "./media/in:/in"])
    for text, problem in {
        "x-swarmd-bind: ./media": "write a list",
        "x-swarmd-bind: [./medai]": "no service mounts ./medai",
        "x-swarmd-bind: [./media/in]": "list ./media in x-swarmd-bind too",
        "x-swarmd-bind: [./media]": "write the absolute path",
        "services: {db: {x-swarmd-bind: [./media]}}": "to the top of the file",
        "include: [other.yaml]": "move it to the main file",
    }.items():
        override.write_text(text)
        assert problem in blog.user.refused(blog.manager, up)
    path = str(Path("media").absolute())
    blog.write_file(volumes=[f"{path}:/media"])
    override.write_text(f"x-swarmd-bind: [{path}]")
    assert "--node" in blog.user.refused(blog.manager, up)
    blog.user.ok(blog.manager, f"{up} --node h2")
    assert find_mount(blog) == ("bind", path)


def test_missing_folders_below_home_are_data_directories(
    blog: Blog, monkeypatch, tmp_path_factory
) -> None:
    up = "swarmd up -p jitsi --node h2"
    blog.write_file(volumes=["~/.cfg/web:/media:Z", "~/.cfg/web/crontabs:/crontabs:Z"])
    ran = blog.user.run(blog.manager, up)
    assert "become new volumes: ~/.cfg/web" in ran.err
    assert "~/.cfg/web shares its volume with ~/.cfg/web/crontabs" in ran.out
    assert find_mount(blog)[1].startswith("jitsi_dir.")
    home = tmp_path_factory.mktemp("colleague")
    monkeypatch.setenv("HOME", str(home))
    (home / ".cfg/web").mkdir(parents=True)
    assert "Nothing had to change" in blog.user.ok(blog.manager, up)
    (home / ".cfg/web/custom.js").write_text("1")
    assert "sent (1B): ~/.cfg/web/custom.js" in blog.user.run(blog.manager, f"{up} --dry-run").out
