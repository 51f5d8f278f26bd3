"""Secrets and configs of a stack: their names, their data, and the files that services get."""

import base64

import pytest

from swarmd.compose.reading.document import Json
from swarmd.compose.render import render
from tests.unit.compose.files import FOLDER, container, loaded, refusal, service, stack

KINDS = ("secret", "config")
ENVIRONMENT = {"PW": "hunter2", "HOME": "/srv", "EMPTY": "", "TEMPLATE": "{{ what"}


def made(kind: str, entry: str) -> Json:
    """The spec of `x`, that a file declares so."""
    found = stack(service("", more=f"{kind}s: {{x: {entry}}}"), environment=ENVIRONMENT)
    payloads = found.secrets if kind == "secret" else found.configs
    (spec,) = payloads.specs.values()
    return dict(spec)


def data(kind: str, entry: str) -> bytes:
    spec = made(kind, entry)
    assert isinstance(spec, dict)
    return base64.b64decode(str(spec["Data"]))


@pytest.mark.parametrize("kind", KINDS)
def test_the_data_is_that_of_a_file_or_a_variable(kind: str) -> None:
    for path in (f"{kind}.txt", f"./{kind}.txt", f"{FOLDER}/{kind}.txt", f"~/app/{kind}.txt"):
        assert data(kind, f"{{file: {path}}}") == f"the {kind}\r\n".encode()
    assert data(kind, "{environment: PW}") == b"hunter2"


def test_a_config_may_stand_in_the_file_with_variables() -> None:
    assert data("config", '{content: "pw=${PW} $$1\\n"}') == b"pw=hunter2 $1\n"
    error = refusal(service("", more="secrets:\n  x:\n    content: hunter2"))
    assert error.problem == "secrets.x Additional property content is not allowed"


@pytest.mark.parametrize("kind", KINDS)
def test_names_get_the_stacks_unless_they_are_given(kind: str) -> None:
    encoded = base64.b64encode(f"the {kind}\r\n".encode()).decode()
    own = {"com.docker.stack.namespace": "shop"}
    assert made(kind, f"{{file: {kind}.txt}}") == {
        "Name": "shop_x",
        "Labels": own,
        "Data": encoded,
    }
    more = "name: real, labels: [a=b], template_driver: golang"
    assert made(kind, f"{{file: {kind}.txt, {more}}}") == {
        "Name": "real",
        "Labels": {"a": "b", **own},
        "Data": encoded,
        "Templating": {"Name": "golang"},
    }


def test_services_get_them_sorted_under_their_own_names_or_a_target() -> None:
    body = "secrets: [z, {source: a, target: pw, uid: '999', gid: '9', mode: 0400}]"
    found = container(
        body, "Secrets", more="secrets: {a: {name: q, external: true}, z: {file: secret.txt}}"
    )
    assert found == [
        {"File": {"Name": "pw", "UID": "999", "GID": "9", "Mode": 0o400}, "SecretName": "q"},
        {"File": {"Name": "z", "UID": "0", "GID": "0", "Mode": 0o444}, "SecretName": "shop_z"},
    ]
    assert container("configs: [c]", "Configs", more="configs: {c: {content: x}}") == [
        {"File": {"Name": "c", "UID": "0", "GID": "0", "Mode": 0o444}, "ConfigName": "shop_c"}
    ]


@pytest.mark.parametrize("mode", ["0440", "0o440", "288", '"0440"', '"440"', '"${MODE}"'])
def test_a_mode_is_octal_however_it_is_written(mode: str) -> None:
    text = service(f"secrets: [{{source: a, mode: {mode}}}]", more="secrets: {a: {external: true}}")
    found = loaded(text, environment={"MODE": "0440"})
    assert found.model["services"]["web"]["secrets"] == [{"source": "a", "mode": 0o440}]
    assert found.notes == ()


def test_a_mode_without_its_zero_is_taken_as_it_is_and_said_to_be_another() -> None:
    text = service("secrets: [{source: a, mode: 600}]", more="secrets: {a: {external: true}}")
    found = loaded(text)
    assert found.model["services"]["web"]["secrets"] == [{"source": "a", "mode": 0o1130}]
    (note,) = found.notes
    assert "service web: secrets.0.mode (doubtful): " in str(note)
    assert all(words in str(note) for words in ("600 is a decimal", "1130", "write 0600")), note


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("entry", "line", "problem"),
    [
        ("file: nope", 7, f"KINDs.x.file: error reading from {FOLDER}/nope: no such file"),
        ("environment: NOPE", 7, "KINDs.x.environment: the variable NOPE is not set"),
        ("environment: EMPTY", 7, "KINDs.x.environment: KIND data must be larger than 0 and less "),
        ("template_driver: jinja", 7, "KINDs.x.template_driver must be one of the following: "),
        (
            "environment: TEMPLATE\n    template_driver: golang",
            8,
            "KINDs.x.template_driver: template: expansion:1: ",
        ),
        ("labels: {a: b}", 6, "KINDs.x: this KIND has no data source: add file, "),
        ("file: a\n    environment: b", 6, "KIND x: KIND.file and KIND.environment conflict; "),
    ],
)
def test_data_that_is_not_there_is_refused_with_its_place(
    kind: str, entry: str, line: int, problem: str
) -> None:
    text = service("", more=f"{kind}s:\n  x:\n    {entry}")
    error = refusal(text, environment=ENVIRONMENT)
    assert error.problem.startswith(problem.replace("KIND", kind))
    assert error.line == line


def test_content_has_docker_s_limit() -> None:
    for size in (0, 1_024_000):
        error = refusal(service("", more=f'configs: {{x: {{content: "{"a" * size}"}}}}'))
        assert error.problem == (
            "configs.x.content: config data must be larger than 0 and less than 1024000 bytes"
        )


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ("KINDs: [nope]", 'service web: undefined KIND "nope"'),
        (
            "KINDs: [a, {source: b, target: a}]",
            "service web: KINDs: KIND references 'a' and 'b' have a conflicting target: 'a'",
        ),
    ],
)
def test_references_that_cannot_be_followed_are_refused(kind: str, body: str, problem: str) -> None:
    more = f"{kind}s: {{a: {{external: true}}, b: {{external: true}}}}"
    error = refusal(service(body.replace("KIND", kind), more=more))
    assert (error.problem, error.line) == (problem.replace("KIND", kind), 4)


@pytest.mark.parametrize(
    ("more", "problem"),
    [
        ('secrets: {x: {file: secret.txt, name: "a b"}}', 'secrets.x: "a b": invalid name, only '),
        (f"configs: {{{'x' * 60}: {{content: x}}}}", f'configs.{"x" * 60}: "shop_xxx'),
        (
            "networks: {default: {name: a.b}}",
            'networks.default: "a.b": name must be valid as a DNS ',
        ),
    ],
)
def test_names_that_the_swarm_would_refuse_are_refused_before_anything_is_made(
    more: str, problem: str
) -> None:
    assert refusal(service("", more=more)).problem.startswith(problem)
    long = "x" * 59
    error = refusal(f"services: {{{long}: {{image: x}}}}")
    assert error.problem == f'service {long}: "shop_{long}": name must be 63 characters or fewer'


def test_two_of_one_name_are_refused_whatever_its_case() -> None:
    more = "secrets:\n  a: {file: secret.txt, name: PW}\n  b: {file: secret.txt, name: pw}"
    error = refusal(service("", more=more))
    assert error.problem == 'secret b: its name "pw" is also used by secret a'


def test_an_external_secret_that_nobody_uses_is_no_hindrance() -> None:
    found = stack(service("", more="secrets: {s: {external: true}, t: {external: true}}"))
    assert not found.secrets.external
    assert not found.secrets.specs


def test_a_secret_is_in_no_message_and_not_in_the_merged_file() -> None:
    text = service("secrets: [x]", more="secrets: {x: {environment: PW}, y: {file: secret.txt}}")
    found = stack(text, environment=ENVIRONMENT)
    merged = render(loaded(text, environment=ENVIRONMENT))
    assert "environment: PW\n" in merged
    assert f"file: {FOLDER}/secret.txt\n" in merged
    shown = f"{found} {loaded(text, environment=ENVIRONMENT)} {merged}"
    for told in ("hunter2", "the secret"):
        assert told not in shown
        assert base64.b64encode(told.encode()).decode()[:8] not in shown
