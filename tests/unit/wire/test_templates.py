"""Templates of specs and payloads are Docker's: what they may name, what is said of bad ones."""

import re

import msgspec
import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.spec import ContainerSpec, Driver, Mount, VolumeOptions
from swarmd.wire.container import check_templates, template_fields
from swarmd.wire.templates import Payload, TemplateError, expand_payload, without_values
from tests.unit.wire.helpers.container import PLACE, TASK, body, spec

CONTEXT = template_fields(TASK, spec(ContainerSpec(image="busybox")), PLACE)


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("plain {text}", "plain {text}"),
        ("{{.Service.ID}}/{{ .Service.Name }}", "s1/web"),
        ('{{index .Service.Labels "tier"}}', "front"),
        ("{{.Service.Labels.tier}}", "front"),
        ('[{{index .Service.Labels "none"}}]', "[]"),
        ("{{.Node.ID}} {{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}", "n1 linux/x86_64"),
        ("{{.Task.Name}}", "web.2.t1"),
        ('{{join "-" .Service.Name .Task.Slot}}', "web-2"),
        ('{{.Task.Slot | print "x" `y`}}', "xy2"),
        ('{{print (index .Service.Labels "tier") "!"}}', "front!"),
        ("a {{- /* why */ -}} b", "ab"),
        ("a {{- .Task.Slot -}} b", "a2b"),
        (r'{{"a\"b"}}', 'a"b'),
        ("{{.Service.Labels}}", "map[tier:front]"),
        ('{{"{{.Name}}"}} {{"{{"}}.Name{{"}}"}} {{`{{.Name}}`}}', "{{.Name}} {{.Name}} {{.Name}}"),
        ('{{if eq .Task.Slot "1"}}first{{else}}other{{end}}', "other"),
        ("{{range $k, $v := .Service.Labels}}{{$k}}={{$v}},{{end}}", "tier=front,"),
        ('{{printf "%03s-%.3s" .Task.Slot .Node.Hostname}}', "002-alp"),
        ("{{with $x := .Service}}{{$x.Name | len}}{{end}}", "3"),
    ],
)
def test_templates_read_as_go_reads_them(text: str, expanded: str) -> None:
    container = ContainerSpec(image="busybox", env=(f"X={text}",))
    check_templates(spec(container))
    assert body(container)["Env"] == [f"X={expanded}"]


@pytest.mark.parametrize(
    ("template", "why"),
    [
        (
            "{{.Bogus}}",
            (
                '1:2: executing "expansion" at <.Bogus>: '
                "can't evaluate field Bogus in type *template.Context"
            ),
        ),
        (
            "{{.Node.Platform.Nope}}",
            (
                '1:7: executing "expansion" at <.Node.Platform.Nope>: '
                "can't evaluate field Nope in type template.Platform"
            ),
        ),
        (
            "{{.Service.Labels.none}}",
            (
                '1:10: executing "expansion" at <.Service.Labels.none>: '
                'map has no entry for key "none"'
            ),
        ),
        ("{{env `HOME`}}", '1: function "env" not defined'),
        ("{{.Task.Slot", "1: unclosed action"),
        ("{{if .Task.Slot}}x", "1: unexpected EOF"),
    ],
)
def test_a_bad_template_is_refused_at_create_in_dockers_words(template: str, why: str) -> None:
    """Otherwise every task would be rejected, again and again, on some node."""
    with pytest.raises(InvalidArgumentError) as caught:
        check_templates(spec(ContainerSpec(image="busybox", env=(f"BAD={template}",))))
    text = f'expanding env failed: expanding env "BAD={template}": template: expansion:{why}'
    assert str(caught.value) == text


@pytest.mark.parametrize(
    ("container", "place"),
    [
        (ContainerSpec(hostname="{{.No}}"), "hostname failed"),
        (
            ContainerSpec(mounts=(Mount(source="{{.No}}", target="/x"),)),
            'mounts failed: expanding mount source "{{.No}}"',
        ),
        (
            ContainerSpec(mounts=(Mount(target="{{.No}}"),)),
            'mounts failed: expanding mount target "{{.No}}"',
        ),
        (
            ContainerSpec(mounts=(Mount(volume_options=VolumeOptions(labels={"a": "{{.No}}"})),)),
            'mounts failed: expanding volume labels: expanding map entry "a"="{{.No}}"',
        ),
        (
            ContainerSpec(
                mounts=(
                    Mount(
                        volume_options=VolumeOptions(
                            driver_config=Driver(name="nfs", options={"o": "{{.No}}"})
                        )
                    ),
                )
            ),
            'mounts failed: expanding volume driver config: expanding map entry "o"="{{.No}}"',
        ),
    ],
)
def test_hostname_and_mounts_are_checked_at_create_too(
    container: ContainerSpec, place: str
) -> None:
    with pytest.raises(
        InvalidArgumentError, match=f"^expanding {re.escape(place)}: template: expansion:1:2: "
    ):
        check_templates(spec(msgspec.structs.replace(container, image="busybox")))


def test_what_only_a_real_task_has_may_be_cut() -> None:
    env = ("A={{slice .Task.ID 0 8}}{{slice .Node.ID 20}}{{slice .Node.Hostname 0 1}}",)
    check_templates(spec(ContainerSpec(image="busybox", env=env)))


# ---- payloads

SECRETS = {"pw": b"hunter2", "key": b"\x00\xff", "templated": b"{{.Task.ID}}"}
CONFIGS = {"site": b"example.com"}
ENV = ("FOO=bar=baz", "BARE", "FOO=later", "T={{.Task.ID}}")


def expanded(text: bytes, *, is_secret: bool = False) -> Payload:
    return expand_payload(text, CONTEXT, SECRETS, CONFIGS, ENV, is_secret=is_secret)


@pytest.mark.parametrize(
    ("text", "data", "is_sensitive"),
    [
        (b"no template \xff", b"no template \xff", False),
        (b"{{.Service.Name}}.{{.Task.Slot}}@{{.Node.Hostname}}\n", b"web.2@alpha\n", False),
        (b'p={{secret "pw"}}', b"p=hunter2", True),
        (b'{{secret "key"}}', b"\x00\xff", True),
        (b'{{secret "templated"}}', b"{{.Task.ID}}", True),
        (
            b'{{config "site"}} {{env "FOO"}}[{{env "BARE"}}{{env "NONE"}}]',
            b"example.com bar=baz[]",
            False,
        ),
        (b'{{env "T"}}', b"{{.Task.ID}}", False),
        (b'{{if eq (secret "pw") "x"}}{{else}}{{join "," "a" "b"}}{{end}}', b"a,b", True),
    ],
)
def test_a_payload_names_the_task_and_what_it_is_given(
    text: bytes, data: bytes, is_sensitive: bool
) -> None:
    assert expanded(text) == Payload(data, is_sensitive)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (
            b'SECRET={{secret "unknown"}}',
            (
                'expansion:1:9: executing "expansion" at <secret "unknown">: '
                "error calling secret: secret target unknown not found"
            ),
        ),
        (
            b'{{config "unknown"}}',
            (
                'expansion:1:2: executing "expansion" at <config "unknown">: '
                "error calling config: config target unknown not found"
            ),
        ),
        (
            b"{{.Nope}}",
            (
                'expansion:1:2: executing "expansion" at <.Nope>: '
                "can't evaluate field Nope in type *template.PayloadContext"
            ),
        ),
    ],
)
def test_a_payload_that_names_what_is_not_there_is_refused(text: bytes, problem: str) -> None:
    with pytest.raises(TemplateError) as caught:
        expanded(text)
    assert str(caught.value) == f"template: {problem}"


@pytest.mark.parametrize(
    "text",
    [
        b'{{secret (secret "pw")}}',
        b'{{config (secret "pw")}}',
        b'{{range secret "pw"}}{{end}}',
        b'{{$x := secret "pw"}}{{range $x}}{{end}}',
        b'{{slice "" (index (secret "pw") 0)}}',
        b'{{range $i, $x := len (secret "pw")}}{{end}}',
        b'{{(secret "pw").Field}}',
        b'{{call (secret "pw")}}',
    ],
)
def test_no_complaint_tells_a_secret(text: bytes) -> None:
    with pytest.raises(TemplateError) as caught:
        expanded(text)
    told = str(caught.value).partition(">: ")[2]
    assert told
    assert not re.search(r"hunter2|104|\b7\b", told)
    assert caught.value.__cause__ is None
    assert caught.value.__context__ is None


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (b"pw={{hunter2}}", "expansion:1: .*not shown"),
        (b'a\n{{"hunter2" 1}}', "expansion:2:2: .*not shown"),
        (b'hunter2 {{secret "db"}}', "expansion:1:10: secret target db not found$"),
    ],
)
def test_nor_the_text_of_a_secret_that_is_a_template(text: bytes, problem: str) -> None:
    with pytest.raises(TemplateError, match=f"^template: {problem}") as caught:
        expanded(text, is_secret=True)
    assert "hunter2" not in str(caught.value)
    assert "pw=" not in str(caught.value)


def test_a_payload_cannot_grow_without_end() -> None:
    text = b'{{$x := secret "pw"}}{{range 64}}{{$x = print $x $x}}{{end}}{{$x}}'
    with pytest.raises(TemplateError, match="more than 16000000 characters"):
        expanded(text)


@pytest.mark.parametrize(
    ("container", "name"),
    [
        (ContainerSpec(image="busybox", env=('DB_PASSWORD=a"\n{{hush',)), "DB_PASSWORD"),
        (
            ContainerSpec(
                mounts=(Mount(volume_options=VolumeOptions(labels={"o": "{{hush}}"})),),
                image="busybox",
            ),
            "o",
        ),
    ],
)
def test_a_stored_error_names_the_variable_but_no_part_of_its_value(
    container: ContainerSpec, name: str
) -> None:
    with pytest.raises(InvalidArgumentError, match="hush") as caught:
        check_templates(spec(container))
    assert without_values(str(caught.value)).endswith(
        f' "{name}": its value is not a valid template'
    )
