"""`swarmd secret` and `swarmd config`: bytes in as they are, Docker's texts and tables out."""

import base64
import io
import json
import os
import sys
from pathlib import Path

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import payload, service

KINDS = ("secret", "config")
SENTENCE = {
    "secret": "secret data must be larger than 0 and less than 512000 bytes\n",
    "config": "config data must be larger than 0 and less than 1024000 bytes\n",
}


@pytest.fixture(params=KINDS)
def kind(request: pytest.FixtureRequest, cli: Cli) -> str:
    """Each of the two, and a daemon that takes new ones."""
    cli.answers({f"POST /{request.param}s/create": Answer({"ID": "new-id"}, 201)})
    return str(request.param)


def posted(cli: Cli, kind: str) -> bytes:
    """The data of the last one that was made."""
    return base64.b64decode(cli.canned.bodies(f"POST /{kind}s/create")[-1]["Data"])


@pytest.mark.parametrize(
    "data",
    [b"s3cret", b"one\r\ntwo\r\n", b"\xef\xbb\xbfkey: value\n", b"\xff\xfea\0", bytes(range(256))],
    ids=["text", "crlf", "bom", "utf-16", "binary"],
)
def test_a_file_is_taken_byte_by_byte(cli: Cli, kind: str, tmp_path: Path, data: bytes) -> None:
    file = tmp_path / "data"
    file.write_bytes(data)
    ran = cli(kind, "create", "-l", "a=b", "--template-driver", "golang", "x", str(file))
    assert (ran.code, ran.out, ran.err) == (0, "new-id\n", "")
    assert cli.canned.bodies(f"POST /{kind}s/create") == [
        {
            "Name": "x",
            "Labels": {"a": "b"},
            "Data": base64.b64encode(data).decode(),
            "Templating": {"Name": "golang"},
        }
    ]


def test_standard_input_is_a_file_too(cli: Cli, kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"\xff\r\n")))
    assert cli(kind, "create", "x", "-").out == "new-id\n"
    assert posted(cli, kind) == b"\xff\r\n"
    assert cli(kind, "create", "x", "-").err.endswith("error reading from STDIN: data is empty\n")


def test_the_largest_file_that_fits_is_taken_and_one_byte_more_is_refused_here(
    cli: Cli, kind: str, tmp_path: Path
) -> None:
    limit = {"secret": 512_000, "config": 1_024_000}[kind]
    file = tmp_path / "data"
    file.write_bytes(bytes(limit - 1))
    assert cli(kind, "create", "x", str(file)).code == 0
    file.write_bytes(bytes(limit))
    ran = cli(kind, "create", "x", str(file))
    assert ran.code == 1
    assert ran.err.endswith(f"error reading from {file}: {SENTENCE[kind]}")
    assert len(cli.canned.asked) == 1


def test_a_file_without_end_is_one_that_is_too_large(cli: Cli, kind: str) -> None:
    assert cli(kind, "create", "x", "/dev/zero").err.endswith(SENTENCE[kind])


def test_a_pipe_is_read_to_its_end(cli: Cli, kind: str) -> None:
    """`swarmd secret create x <(command)`, however slowly the command writes."""
    reader, writer = os.pipe()
    os.write(writer, b"piped")
    os.close(writer)
    try:
        assert cli(kind, "create", "x", f"/dev/fd/{reader}").code == 0
    finally:
        os.close(reader)
    assert posted(cli, kind) == b"piped"


def test_a_file_that_cannot_be_read_is_named(cli: Cli, kind: str, tmp_path: Path) -> None:
    said = cli(kind, "create", "x", "/nope").err
    assert said.endswith("error reading from /nope: open /nope: no such file or directory\n")
    assert cli(kind, "create", "x", str(tmp_path)).err.endswith("is a directory\n")
    (tmp_path / "empty").touch()
    said = cli(kind, "create", "x", str(tmp_path / "empty")).err
    assert said.endswith(f"error reading from {tmp_path}/empty: data is empty\n")
    assert not cli.canned.asked


def test_a_secret_comes_from_a_file_or_a_driver(cli: Cli) -> None:
    cli.answers({"POST /secrets/create": Answer({"ID": "new-id"}, 201)})
    assert cli("secret", "create", "x").err == "secret file is required\n"
    both = cli("secret", "create", "-d", "vault", "x", "/dev/null")
    assert both.err == "When using secret driver secret data must be empty\n"
    assert cli("secret", "create", "-d", "vault", "x").code == 0
    assert cli.canned.bodies("POST /secrets/create")[0]["Driver"] == {"Name": "vault"}
    many = cli("secret", "create", "x", "y", "z")
    assert many.err.startswith(
        "swarmd: 'swarmd secret create' requires at least 1 and at most 2 arguments\n"
    )


def test_a_list_shows_them_by_name(cli: Cli) -> None:
    cli.answers({"GET /secrets": [payload("pw10"), payload("pw9", Driver={"Name": "vault"})]})
    lines = cli("secret", "ls", "-f", "label=a").out.splitlines()
    assert lines[0].split() == ["ID", "NAME", "DRIVER", "CREATED", "UPDATED"]
    assert [line.split()[:2] for line in lines[1:]] == [
        [payload("pw9")["ID"], "pw9"],
        [payload("pw10")["ID"], "pw10"],
    ]
    assert " vault " in lines[1]
    assert json.loads(cli.canned.queries("GET /secrets")[0]["filters"]) == {"label": ["a"]}
    cli.answers({"GET /configs": [payload("site", Labels={"b": "2", "a": "1"})]})
    assert cli("config", "ls").out.splitlines()[0].split() == ["ID", "NAME", "CREATED", "UPDATED"]
    assert "Driver" not in json.loads(cli("config", "ls", "--format", "json").out)
    assert cli("config", "ls", "-q").out == payload("site")["ID"] + "\n"
    assert cli("config", "list", "--format", "{{.Name}} {{.Labels}}").out == "site a=1,b=2\n"
    labelled = 'table {{.Label "b"}}{{.Label "com.disk-kind"}}'
    assert cli("config", "ls", "--format", labelled).out == "bdisk kind\n2\n"
    assert "Label" not in json.loads(cli("config", "ls", "--format", "{{json .}}").out)


def test_they_are_inspected_as_json_by_template_and_for_people(cli: Cli) -> None:
    site = payload("site", Labels={"a": "b"}, Data=base64.b64encode(b"listen 80;").decode())
    cli.answers({"GET /configs/site": site, "GET /secrets/pw": payload("pw")})
    assert json.loads(cli("config", "inspect", "site").out) == [site]
    assert cli("config", "inspect", "-f", "{{json .Spec.Data}}", "site").out == (
        f'"{site["Spec"]["Data"]}"\n'
    )
    assert cli("config", "inspect", "--pretty", "site").out == (
        f"ID:\t\t\t{site['ID']}\nName:\t\t\tsite\nLabels:\n - a=b\n"
        "Created at:            \t2026-11-24 09:20:07.5 +0000 utc\n"
        "Updated at:            \t2026-11-24 09:20:08.5 +0000 utc\nData:\nlisten 80;\n"
    )
    assert cli("secret", "inspect", "--pretty", "pw").out == (
        f"ID:              {payload('pw')['ID']}\nName:              pw\nDriver:            \n"
        "Created at:        2026-11-24 09:20:07.5 +0000 utc\n"
        "Updated at:        2026-11-24 09:20:08.5 +0000 utc\n"
    )
    assert cli("secret", "inspect", "-f", "{{.Spec.Name}} {{.Spec.Driver}}", "pw").out == (
        "pw <nil>\n"
    )


def test_what_users_wrote_comes_out_as_it_is_also_into_a_file(cli: Cli) -> None:
    cli.answers({"GET /configs/site": payload("site", Labels={"l": "\x1b[31mred"})})
    assert cli("config", "inspect", "-f", '{{index .Spec.Labels "l"}}', "site").out == (
        "\x1b[31mred\n"
    )


def test_new_data_keeps_the_rest_and_is_for_the_version_that_was_read(
    cli: Cli, kind: str, tmp_path: Path
) -> None:
    file = tmp_path / "data"
    file.write_bytes(b"new\r\n")
    rest = {"Labels": {"a": "b"}, "Templating": {"Name": "golang"}}
    there = payload("x", **rest, Data=base64.b64encode(b"old").decode())
    update = f"POST /{kind}s/{there['ID']}/update"
    cli.answers({f"GET /{kind}s/x": there, update: Answer({})})
    ran = cli(kind, "update", "x", str(file))
    assert (ran.code, ran.out, ran.err) == (0, "x\n", "")
    data = base64.b64encode(b"new\r\n").decode()
    assert cli.canned.bodies(update) == [{"Name": "x", **rest, "Data": data}]
    assert cli.canned.queries(update) == [{"version": "12"}]


def test_an_id_of_earlier_data_stands_for_the_name(cli: Cli, kind: str) -> None:
    """`service inspect` shows it, and people copy it."""
    earlier = {**payload("x"), "ID": "e" * 25}
    newest = payload("x")
    update = f"POST /{kind}s/{newest['ID']}/update"
    cli.answers({f"GET /{kind}s/{'e' * 25}": earlier, f"GET /{kind}s/x": newest, update: {}})
    assert cli(kind, "update", "e" * 25, __file__).code == 0
    web = service()
    noun = kind.capitalize()
    references = [{f"{noun}ID": newest["ID"], f"{noun}Name": "x", "File": {"Name": "x"}}]
    web["Spec"]["TaskTemplate"]["ContainerSpec"][f"{noun}s"] = references
    posted = f"POST /services/{web['ID']}/update"
    cli.answers({"GET /services/web": web, posted: {}})
    assert cli("service", "update", "-d", f"--{kind}-rm", "e" * 25, "web").code == 0
    (spec,) = cli.canned.bodies(posted)
    assert spec["TaskTemplate"]["ContainerSpec"][f"{noun}s"] == []


def test_a_template_that_cannot_be_parsed_is_refused_before_it_is_sent(
    cli: Cli, kind: str, tmp_path: Path
) -> None:
    file = tmp_path / "data"
    file.write_text("key: {{ humanize .Task.Slot }}")
    assert cli(kind, "create", "x", str(file)).code == 0
    ran = cli(kind, "create", "--template-driver", "golang", "x", str(file))
    why = {"config": 'function "humanize" not defined', "secret": "not shown"}[kind]
    assert ran.code == 1
    (line,) = ran.err.splitlines()
    assert line.startswith("template: expansion:1: ")
    assert why in line
    assert ("humanize" in line) == (kind == "config")
    cli.answers({f"GET /{kind}s/x": payload("x", Templating={"Name": "golang"})})
    assert cli(kind, "update", "x", str(file)).err == ran.err
    assert len(cli.canned.bodies(f"POST /{kind}s/create")) == 1


def test_who_creates_what_exists_is_told_how_to_change_it(cli: Cli, kind: str) -> None:
    exists = Answer({"message": f"{kind} x already exists"}, 409)
    cli.answers({f"POST /{kind}s/create": exists})
    ran = cli(kind, "create", "x", __file__)
    assert ran.code == 1
    (line,) = ran.err.splitlines()
    assert line.startswith(f"Error response from daemon: {kind} x already exists. ")
    assert line.endswith(f"swarmd {kind} update x FILE")


def test_several_are_removed_and_a_refusal_does_not_stop_the_rest(cli: Cli, kind: str) -> None:
    used = f"{kind} 'a' is in use by the following service: web"
    cli.answers({f"DELETE /{kind}s/a": Answer({"message": used}, 400), f"DELETE /{kind}s/b": {}})
    ran = cli(kind, "rm", "a", "b")
    assert (ran.code, ran.out, ran.err) == (1, "b\n", f"Error response from daemon: {used}\n")
