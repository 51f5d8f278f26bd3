import pytest

from swarmd.compose.reading.document import Json
from tests.unit.compose.files import loaded, refusal, service


def _merged(first: str, second: str) -> dict[str, object]:
    web: dict[str, object] = {**loaded(service(first), service(second)).model["services"]["web"]}
    del web["image"]
    return web


@pytest.mark.parametrize(
    ("first", "second", "merged"),
    [
        ("hostname: a", "hostname: b", {"hostname": "b"}),
        ("hostname: a", "hostname: ''", {"hostname": "a"}),
        ("tty: true", "tty: false", {"tty": True}),
        ("init: true", "init: false", {"init": False}),
        ("deploy: {replicas: 3}", "deploy: {replicas: 0}", {"deploy": {"replicas": 0}}),
        (
            "environment: {A: 1, B: 2}",
            "environment: [B=3, C]",
            {"environment": {"A": "1", "B": "3", "C": None}},
        ),
        ("environment: {A: 1}", "environment: {A: }", {"environment": {"A": "1"}}),
        ("labels: [a=1]", "labels: {b: 2}", {"labels": {"a": "1", "b": "2"}}),
        ("dns: 1.1.1.1", "dns: [2.2.2.2]", {"dns": ["1.1.1.1", "2.2.2.2"]}),
        ("command: a b", "command: c", {"command": ["c"]}),
        ("command: a b", "command: []", {"command": ["a", "b"]}),
        ("entrypoint: a b", "entrypoint: [c]", {"entrypoint": ["c"]}),
        (
            "healthcheck: {test: a, interval: 1s}",
            "healthcheck: {test: b}",
            {"healthcheck": {"test": ["CMD-SHELL", "b"], "interval": "1s"}},
        ),
        (
            "deploy: {placement: {constraints: [a==1]}}",
            "deploy: {placement: {constraints: [b==2]}, mode: global}",
            {"deploy": {"placement": {"constraints": ["a==1", "b==2"]}, "mode": "global"}},
        ),
        (
            "ulimits: {nofile: {soft: 1, hard: 2}, nproc: 3}",
            "ulimits: {nofile: 9}",
            {"ulimits": {"nofile": 9, "nproc": 3}},
        ),
        (
            "logging: {driver: a, options: {x: 1}}",
            "logging: {driver: a, options: {y: 2}}",
            {"logging": {"driver": "a", "options": {"x": "1", "y": "2"}}},
        ),
        (
            "logging: {driver: a, options: {x: 1}}",
            "logging: {options: {y: 2}}",
            {"logging": {"driver": "a", "options": {"x": "1", "y": "2"}}},
        ),
        (
            "logging: {driver: a, options: {x: 1}}",
            "logging: {driver: b}",
            {"logging": {"driver": "b"}},
        ),
        (
            "networks: {default: {aliases: [a], driver_opts: {x: 1}}}",
            "networks: {default: {aliases: [b]}, more: }",
            {
                "networks": {
                    "default": {"aliases": ["b"], "driver_opts": {"x": "1"}},
                    "more": None,
                }
            },
        ),
    ],
)
def test_a_later_file_adds_and_replaces(first: str, second: str, merged: dict[str, Json]) -> None:
    assert _merged(first, second) == merged


def test_ports_replace_those_with_the_same_published_port_and_protocol() -> None:
    found = loaded(
        service("ports: ['8080:80', '53:53/tcp', '53:53/udp', '1', '2']"),
        service("ports: ['8080:81', '443:443']"),
    )
    assert [
        (port.get("published", 0), port["target"])
        for port in found.model["services"]["web"]["ports"]
    ] == [(0, 1), (0, 2), (53, 53), (53, 53), (443, 443), (8080, 81)]


def test_mounts_replace_those_with_the_same_target_and_are_sorted_by_it() -> None:
    found = loaded(service("volumes: ['/a:/x', '/b:/c']"), service("volumes: ['/d:/x:ro']"))
    assert found.model["services"]["web"]["volumes"] == [
        {"type": "bind", "source": "/b", "target": "/c"},
        {"type": "bind", "source": "/d", "target": "/x", "read_only": True},
    ]


@pytest.mark.parametrize("kind", ["secrets", "configs"])
def test_secrets_and_configs_replace_those_with_the_same_source(kind: str) -> None:
    web = _merged(f"{kind}: [b, a]", f"{kind}: [{{source: b, mode: 0400}}]")
    assert web[kind] == [{"source": "a"}, {"source": "b", "mode": 256}]


def test_services_of_all_files_are_sorted_and_other_entries_replaced_whole() -> None:
    found = loaded(
        "services: {b: {image: x}}\nnetworks: {n: {driver: a, internal: true}}",
        "services: {a: {image: y}}\nnetworks: {n: {driver: b}, m: }",
    )
    assert list(found.model["services"]) == ["a", "b"]
    assert found.model["networks"] == {"m": {}, "n": {"driver": "b"}}


def test_an_error_in_what_was_merged_names_the_file_that_said_it() -> None:
    error = refusal(service("deploy: {mode: global}"), service("deploy:\n  replicas: 2"))
    assert str(error) == (
        "two.yml:5: service web: deploy.replicas: "
        "replicas can only be used with replicated or replicated-job mode"
    )


def test_three_files_are_merged_in_order() -> None:
    texts = [service(f"hostname: h{number}\ncap_add: [C{number}]") for number in range(3)]
    web = loaded(*texts).model["services"]["web"]
    assert (web["hostname"], web["cap_add"]) == ("h2", ["C0", "C1", "C2"])


BASE = """
    services:
      web:
        image: busybox
        command: sleep 1
        environment: [TOKEN=secret, A=1]
        ports: ["80:80", "90:90"]
        env_file: base.env
    """


def overridden(body: str) -> dict[str, Json]:
    files = {"base.env": "B=1", "own.env": "C=1"}
    found = loaded(BASE, f"services: {{web: {{{body}}}}}", read_file=files.__getitem__)
    return dict(found.model["services"]["web"])  # type: ignore[arg-type]  # a TypedDict is one


@pytest.mark.parametrize(
    ("body", "key", "value"),
    [
        ("environment: {TOKEN: !reset null}", "environment", {"A": "1", "B": "1"}),
        ("environment: !reset null", "environment", {"B": "1"}),
        ("environment: !override {C: 2}", "environment", {"B": "1", "C": "2"}),
        ("environment: {A: !override 2}", "environment", {"A": "2", "B": "1", "TOKEN": "secret"}),
        ("env_file: !override own.env", "environment", {"A": "1", "C": "1", "TOKEN": "secret"}),
        ("command: !reset null", "command", None),
        ("ports: !reset []", "ports", None),
        (
            "ports: !override ['70:70']",
            "ports",
            [{"mode": "ingress", "target": 70, "published": 70, "protocol": "tcp"}],
        ),
        ("deploy: {replicas: !override 3}", "deploy", {"replicas": 3}),
    ],
)
def test_a_later_file_takes_out_or_replaces_what_earlier_ones_say(
    body: str, key: str, value: Json
) -> None:
    assert overridden(body).get(key) == value


def test_a_reset_key_is_not_there_in_its_own_file_either() -> None:
    text = """
    x-base: &base {TOKEN: secret, A: 1}
    services:
      web: {image: busybox, environment: {<<: *base, TOKEN: !reset null}, command: [a, !reset b]}
    """
    web = loaded(text).model["services"]["web"]
    assert web.get("environment") == {"A": "1"}
    assert web.get("command") == ["a"]


def test_documents_in_one_file_override_each_other_as_files_do() -> None:
    text = """
    services:
      web: {image: busybox, command: a}
    ---
    services:
      web: {command: b}
      db: {image: busybox}
    ---
    """
    services = loaded(text).model["services"]
    assert list(services) == ["db", "web"]
    assert services["web"].get("command") == ["b"]


def test_a_mistake_in_a_second_document_is_told_with_its_line() -> None:
    error = refusal("services: {}\n---\nservices:\n  web: {image: x, foo: 1}\n")
    assert (error.line, error.service) == (4, "web")
