"""The error of a dump's command quotes no secret of its task."""

import base64
import json

import pytest

from swarmd.errors import ProgramError
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.ports.volumes import Command
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.volumes.dump_errors import _mask_error
from tests.unit.volumes.helpers.dumps import run, write
from tests.unit.volumes.helpers.sharing import SHARING, nodes
from tests.unit.volumes.scene import DUMPS, Scene

PASSWORD = "Zx81kQm40TbW"
EXITED = "sh exited with 1: "


@pytest.mark.parametrize(
    ("text", "secrets", "masked"),
    [
        (f"{EXITED}{PASSWORD[5:]} + exit", [PASSWORD.encode()], f"{EXITED}(hidden) + exit"),
        (f"{EXITED}\ufffd-1234 x", ["pä-1234".encode()], f"{EXITED}(hidden) x"),
        (f"{EXITED}no such table", [], f"{EXITED}no such table"),
        (f"{EXITED}-p{PASSWORD}", None, f"{EXITED}(hidden)"),
        ("the repository is locked", None, "the repository is locked"),
    ],
)
def test_cut_output_and_unknown_secrets(text, secrets, masked):
    assert _mask_error(text, secrets) == masked


async def deploy(scene: Scene) -> None:
    body = {"Name": "pw", "Data": base64.b64encode(PASSWORD.encode()).decode()}
    await scene.client.write("secret_create", "POST", "", json.dumps(body).encode())
    await scene.until(lambda: scene.view.id_by_name("secret", "pw"))
    await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
    secret = {
        "SecretID": scene.view.id_by_name("secret", "pw"),
        "SecretName": "pw",
        "File": {"Name": "pw", "UID": "0", "GID": "0", "Mode": 0o444},
    }
    mount = {"Type": "volume", "Source": "rows", "Target": "/rows"}
    container = {"Image": "busybox", "Mounts": [mount], "Secrets": [secret]}
    spec = {"Name": "app", "Labels": SHARING | DUMPS, "TaskTemplate": {"ContainerSpec": container}}
    await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())
    await scene.until(lambda: nodes(scene))
    write(scene, "rows", "row")


@pytest.mark.parametrize(("action", "method"), [("backup", "save"), ("restore", "load")])
def test_a_failed_command_hides_the_secret(monkeypatch, caplog, action, method):
    scene = Scene()
    original = getattr(SimArchive, method)

    async def fail(*args, **keys):
        if not any(isinstance(arg, Command) for arg in args):
            return await original(*args, **keys)
        raise ProgramError(f"{EXITED}+ mysql -p{PASSWORD} shop")

    async def story() -> None:
        await deploy(scene)
        await run(scene, "backup")
        monkeypatch.setattr(SimArchive, method, fail)
        await scene.ask(action, slot="app.1", **find_backup(scene) if action == "restore" else {})
        await scene.until(lambda: scene.last(action, "app").phase is Phase.FAILED)
        assert f"{EXITED}+ mysql -p(hidden) shop" in scene.last(action, "app").problem

    scene.play(story)
    assert PASSWORD not in str([vars(record) for record in caplog.records])


def find_backup(scene: Scene) -> dict[str, str]:
    return {"Backup": scene.last("backup", "app").backup.id, "Mode": "dump"}
