"""The schema for editors, judged by a JSON Schema validator and compared with swarmd's own reader."""

import contextlib
import json
import re
from pathlib import Path

import pytest
from jsonschema import Draft7Validator

from swarmd.cli.main import run
from swarmd.compose import ComposeError
from swarmd.compose.format.editor_schema import build_editor_schema
from swarmd.compose.format.schema import FILE, SERVICE_KEYS
from swarmd.compose.reading.document import Place, parse
from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import SETTINGS
from tests.unit.compose.files import service
from tests.unit.compose.helpers.any_file import FULL

ROOT = Path(__file__).parents[3]
FILES = [
    str(path.relative_to(ROOT))
    for folder in ("compose-examples", "tests/compat/compose")
    for path in sorted((ROOT / folder).rglob("*.yml"))
]
VALIDATOR = Draft7Validator(build_editor_schema())


def find_errors(text):
    (document,) = parse("stack.yml", text)
    return [error.json_path for error in VALIDATOR.iter_errors(document.values)]


def test_the_command_prints_a_valid_schema_without_a_daemon(capsys, tmp_path):
    assert run(["-H", f"unix://{tmp_path}/none", "stack", "schema"]) == 0
    schema = json.loads(capsys.readouterr().out)
    Draft7Validator.check_schema(schema)
    assert schema == VALIDATOR.schema


@pytest.mark.parametrize("name", FILES)
def test_an_example_is_valid(name):
    assert find_errors((ROOT / name).read_text()) == []


def test_a_file_with_one_of_everything_is_valid():
    assert find_errors(json.dumps(FULL)) == []


@pytest.mark.parametrize(
    ("body", "right", "wrong"),
    [
        ("%s: [A=b]", "environment", "enviroment"),
        ("%s: 1", "x-note", "note"),
        ("ports: %s", "['80:80']", "'80:80'"),
        ("ports: [{target: 80, %s: 80}]", "published", "publish"),
        ("volumes: [{type: volume, target: /d, per: %s}]", "slot", "node"),
        ("secrets: [{%s: key}]", "source", "src"),
        ("networks: {back: {%s: [db]}}", "aliases", "alias"),
        ("healthcheck: {interval: %s}", "10s", "10"),
        ("deploy: {%s: 3}", "replicas", "replica"),
        ("deploy: {replicas: %s}", "'${COUNT:-3}'", "three"),
        ("deploy: {update_config: {order: %s}}", "start-first", "start_first"),
        ("deploy: {labels: {%s: yes}}", "swarmd.sticky", "swarmd.stiky"),
        ("deploy: {labels: [%s=yes]}", "swarmd.sticky", "swarmd.sticky2"),
        ("deploy: {labels: {swarmd.sticky: %s}}", "yes", "true"),
        ("deploy: {labels: [swarmd.sticky=%s]}", "$STICKY", "true"),
        ("deploy: {labels: {swarmd.strategy: %s}}", "binpack", "bin-pack"),
        ("deploy: {labels: {swarmd.mirror: %s}}", "10s", "10"),
        ("deploy: {labels: {swarmd.route-timeout: %s}}", "5m", "5min"),
        ("deploy: {labels: {swarmd.priority: %s}}", "5", "high"),
        ("deploy: {labels: {%s: none}}", "com.example.ready", "swarmd.ready"),
        ("deploy: {labels: {%s: 3}}", "swarmd.max", "swarmd.managers"),
        ("labels: {%s: yes}", "swarmd.privileged", "swarmd.sticky"),
        ("labels: [%s=$PROBE]", "swarmd.ready", "swarmd.redy"),
    ],
)
def test_a_typo_is_marked(body, right, wrong):
    assert find_errors(service(body % right)) == []
    assert len(find_errors(service(body % wrong))) == 1


@pytest.mark.parametrize(
    "value", [None, True, 1, 0.5, "1", "a", "5s", [], ["a"], [1], {}, {"a": 1}], ids=repr
)
def test_no_value_is_marked_that_the_reader_accepts(value):
    (document,) = parse("stack.yml", "services: {}", is_compose=True)
    accepted = {}
    for key in SERVICE_KEYS:
        with contextlib.suppress(ComposeError):
            FILE({"services": {"web": {key: value}}}, Place(document))
            accepted[key] = value
    assert accepted
    VALIDATOR.validate({"services": {"web": accepted}})


@pytest.mark.parametrize("of", ["service", "container"])
def test_no_label_is_marked_that_its_parser_accepts(of):
    for setting in (setting for setting in SETTINGS.values() if setting.of == of):
        texts = {"", setting.default}
        for text in ("1.5h", "0", *re.findall('"(.*?)"', setting.help)):
            with contextlib.suppress(InvalidArgumentError):
                setting.type.parse(setting.label, text)
                texts.add(text)
        lines = [f"{setting.label}={text}" for text in texts]
        for labels in (lines, *({setting.label: text} for text in texts)):
            web = {"deploy": {"labels": labels}} if of == "service" else {"labels": labels}
            VALIDATOR.validate({"services": {"web": web}})
