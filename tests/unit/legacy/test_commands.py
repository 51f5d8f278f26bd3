"""Helpers of commands and parsers of files."""

from types import SimpleNamespace

import pytest

from swarmd.cli.command import SeveralError
from swarmd.cli.format.tasks import Names
from swarmd.client.http import Client
from swarmd.errors import InvalidArgumentError
from swarmd.importing.fields import Field
from swarmd.lib.gotemplate.errors import TemplateError
from swarmd.wire.templates import context
from tests.unit.cli.canned import Answer, serving
from tests.unit.legacy.paths import old

DIGEST = "sha256:" + "a" * 64
SERVICE = {"ID": "s1", "Version": {"Index": 7}, "Spec": {"Name": "web"}}


def test_flags_and_names_are_converted(tmp_path):
    assert old("cli.parse:since")("1970-01-01T00:01:00Z") == "60.000000000"
    with pytest.raises(InvalidArgumentError):
        old("cli.parse:since")("soon")
    flags = {"sticky": True, "tolerate": ["a", "b"], "prometheus": "http://localhost", "min": None}
    assert old("cli.service_spec:settings")(flags) == {
        "swarmd.sticky": "yes",
        "swarmd.tolerate": "a,b",
        "swarmd.prometheus": "http://localhost",
    }
    image_name = old("cli.output:image_name")
    assert image_name(f"web:1@{DIGEST}", keeps_digest=True) == f"web:1@{DIGEST}"
    assert image_name(f"web:1@{DIGEST}", keeps_digest=False) == image_name("web:1") == "web:1"
    flags = dict.fromkeys(("has_timestamps", "has_details", "has_task_ids", "is_truncating"), False)
    assert old("cli.service_logs:Style")(**flags).is_resolving
    assert old("cli.stack_files:dotenv")(tmp_path) == {}
    (tmp_path / ".env").write_text("A=1\n")
    assert old("cli.stack_files:dotenv")(tmp_path) == {"A": "1"}


def test_a_service_is_pinned_updated_and_removed(tmp_path, capsys):
    answers = {
        "GET /distribution/web%3A1/json": Answer({"Descriptor": {"digest": DIGEST}}),
        "POST /services/s1/update": Answer({"Warnings": ["theirs"]}),
        "DELETE /services/s1": Answer({"message": "busy"}, 500),
    }
    with serving(tmp_path, answers) as canned:
        client = Client(canned.host)
        spec = {"TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
        spec, warning = old("cli.registry:pinned")(client, spec, {})
        assert (spec["TaskTemplate"]["ContainerSpec"]["Image"], warning) == (f"web:1@{DIGEST}", "")
        old("cli.service:post_update")(client, SERVICE, spec, warning="ours")
        assert canned.bodies("POST /services/s1/update") == [spec]
        assert capsys.readouterr().err.split() == ["theirs", "ours"]
        assert old("cli.stack:remove_services")(client, [SERVICE]) == 1
        assert capsys.readouterr().out == "Removing service web\n"


def test_a_plan_is_applied_and_awaited(tmp_path, capsys):
    changed = [{"ID": "s1", "Kind": "service", "Name": "web"}]
    answer = {"Revision": {"Number": 2, "Action": "deploy", "Changed": changed}}
    revision = old("cli.stack_revision")
    with serving(tmp_path, {"POST /swarmd/stacks/shop/apply": Answer(answer)}) as canned:
        client = Client(canned.host)
        assert (
            revision.apply_plan(client, "shop", "p") == revision.announce("shop", answer) == ["s1"]
        )
        assert capsys.readouterr().out.count("Deployed service web") == 2
        with pytest.raises(SeveralError, match="s1: "):
            revision.wait_for(client, ["s1"], is_quiet=True)


def test_the_list_of_tasks_is_returned_and_not_printed(capsys):
    time = "2020-01-01T00:00:00Z"
    task = {"ID": "t1", "ServiceID": "web", "Slot": 1, "CreatedAt": time, "DesiredState": "running"}
    task |= {
        "Spec": {"ContainerSpec": {"Image": "web"}},
        "Status": {"State": "new", "Timestamp": time},
    }
    text = old("cli.tasks:task_list")(
        [task],
        Names(None, is_resolving=False),
        0,
        format_="{{.Name}}",
        is_quiet=False,
        is_truncating=True,
    )
    assert (text, capsys.readouterr().out) == ("web.1\n", "")


def test_a_compose_file_is_loaded_through_the_old_forms(monkeypatch, tmp_path):
    reader = old("compose.reader:Reader")
    translate = old("compose.legacy:translate_single_host")

    def make_reader(**fields):
        del fields["extended"]
        return reader(**fields)

    monkeypatch.setattr(old("compose.load:"), "Reader", make_reader)
    monkeypatch.setattr(
        "swarmd.compose.dialects.legacy.translate_single_host",
        lambda services, **_: translate(services, is_version_2=True),
    )
    file = tmp_path / "stack.yml"
    file.write_text("services: {web: {image: web, tmpfs: /cache}}")
    assert "'target': '/cache'" in str(old("cli.stack_files:load")([str(file)], ()))
    document = old("compose.document:Document")("name", None, {}, (), {}, ["note"])
    assert (document.notes, document.is_compose) == (["note"], False)


def test_imports_make_checks_and_match_selectors():
    stack = old("importing.stack:Stack")
    source = Field({}, "file")
    assert stack(".").network_check(source, "tcp", 80, "") is None
    command = stack(".", has_network_checks=True).network_check(source, "http", 80, "up", ["A: b"])
    assert "--header 'A: b' http://127.0.0.1:80/up" in command[1]
    pod = SimpleNamespace(template=Field({"metadata": {"labels": {"app": "web"}}}, "file"))
    assert old("importing.affinity:selects")(Field({"matchLabels": {"app": "web"}}, "file"), pod)


def test_templates_and_volumes_are_parsed():
    assert old("wire.templates:expand")("{{.Task.Slot}}", context({}, {}, {}, {"Slot": "3"})) == "3"
    parser = old("lib.gotemplate.parser:Parser")
    (short := parser("name", "{{.A}}", (), 10)).parse()
    assert "name" in short.templates
    with pytest.raises(TemplateError):
        parser("name", "{{.A}}" * 9, (), max_tokens=10).parse()
    volume = old("engine.observe:volume")(b'{"Name": "data", "Driver": "local", "Options": null}')
    assert (volume.name, volume.driver, volume.options) == ("data", "local", {})
