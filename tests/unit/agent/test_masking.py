"""No status and no log of a node quotes a secret that it has filled in."""

import html
import json
from urllib.parse import quote_plus

import pytest

from swarmd.agent.masking import mask
from swarmd.errors import EngineError
from swarmd.lib.gotemplate.literals import quoted
from swarmd.model.assignment import PayloadData
from swarmd.model.containers.container_options import COMMAND_SECRETS, POST_START
from swarmd.model.spec import FileTarget, SecretReference
from tests.unit.agent.scene import spec, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

ODD = 'p@s"s\\w <ö>  &d\t1'
PASSWORD = "Zx81kQm40TbW"


@pytest.mark.parametrize(
    ("secret", "text", "masked"),
    [
        (f"{PASSWORD}\n", f"exec: redis -a {PASSWORD}: no", "exec: redis -a (hidden): no"),
        (ODD, f"exec: {ODD}: no", "exec: (hidden): no"),
        (ODD, f"exec: {quoted(ODD)}", 'exec: "(hidden)"'),
        (ODD, quoted(f"exec: {quoted(ODD)}"), '"exec: \\"(hidden)\\""'),
        (ODD, json.dumps([ODD]), '["(hidden)"]'),
        (ODD, f"db://a:{quote_plus(ODD)}@db", "db://a:(hidden)@db"),
        ("a<b>&c", html.escape("<a<b>&c>"), "&lt;(hidden)&gt;"),
        (ODD, " ".join(f"bad {ODD} given".split()), "bad (hidden) given"),
        (PASSWORD, f"{PASSWORD[3:]} is wrong", "(hidden) is wrong"),
        (PASSWORD, f"wrong: {PASSWORD[:7]}...", "wrong: (hidden)..."),
        ("correct;battery", "sh: battery: not found", "sh: (hidden): not found"),
        ("host=database\nkey=x\n", "no database here", "no database here"),
        ("1", "exit 1", "exit 1"),
    ],
)
def test_a_secret_is_hidden_in_each_form(secret: str, text: str, masked: str):
    assert mask(text, [secret.encode()]) == masked


def test_secrets_that_overlap_leave_no_part():
    assert mask("a 12ab-34cd-56ef b", [b"12ab-34cd", b"34cd-56ef"]) == "a (hidden) b"


def make_world(**container) -> World:
    secret = SecretReference(secret_id="s1", secret_name="pw", file=FileTarget(name="pw"))
    manager = Manager(spec(secrets=(secret,), **container))
    manager.payloads = {"s1": PayloadData(data=PASSWORD.encode())}
    return World(manager)


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("create_container", EngineError(400, f"bad {PASSWORD} given")),
        ("start_container", EngineError(400, f"bad {PASSWORD} given")),
        ("start_exec", EngineError(400, f"bad {PASSWORD} given")),
        ("create_container", ValueError(PASSWORD)),
    ],
)
@in_virtual_time
async def test_a_failed_start_or_hook_hides_the_secret(caplog, call: str, error: Exception):
    caplog.set_level("DEBUG")
    labels = {COMMAND_SECRETS: "yes", POST_START: '[{"command": "first"}]'}
    world = make_world(args=('serve {{secret "pw"}}',), labels=labels)
    world.engine.faults[call] = [error]
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1))
        await until(lambda: world.shows(1, "failed") or world.shows(1, "rejected"))
    err = world.manager.statuses["t1"].err
    assert ("bad (hidden) given" if isinstance(error, EngineError) else "ValueError") in err
    assert PASSWORD not in str([err, world.disk.files, [vars(record) for record in caplog.records]])
    assert PASSWORD not in caplog.text


@pytest.mark.parametrize(("has_files", "output"), [(True, "no (hidden)"), (False, "(hidden)")])
@in_virtual_time
async def test_a_health_check_is_masked_also_after_a_restart(has_files: bool, output: str):
    world = make_world(env=('PW={{secret "pw"}}',))
    await world.lived(task(1))
    if not has_files:
        world.memory.folders.clear()
    world.machine.change("c1", "health_status", health="unhealthy", health_output=f"no {PASSWORD}")
    async with world.running():
        await until(lambda: world.shows(1, "failed"), within_s=60)
    assert world.manager.statuses["t1"].container.health_output == output
