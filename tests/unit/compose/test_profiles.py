"""Services that run only when somebody asks for them."""

from collections.abc import Mapping, Sequence

import pytest

from swarmd.compose import ComposeError, Loaded, load, specs
from swarmd.compose.render import render
from tests.unit.compose.files import read_data, stack

TEXT = """
services:
  web: {image: busybox, secrets: [all]}
  debug: {image: busybox, profiles: [debug], secrets: [all, key], pid: host}
  migrate: {image: busybox, profiles: [once, debug]}
secrets:
  all: {file: ./all}
  key: {file: ./key}
  idle: {file: ./idle}
"""


def chosen(*profiles: str, environment: Mapping[str, str] | None = None) -> Loaded:
    return load([("f.yml", TEXT)], environment or {}, asked_profiles=profiles)


@pytest.mark.parametrize(
    ("profiles", "variable", "services"),
    [
        ([], "", ["web"]),
        (["debug"], "", ["debug", "migrate", "web"]),
        (["once"], "", ["migrate", "web"]),
        (["*"], "", ["debug", "migrate", "web"]),
        ([], "nobody, once", ["migrate", "web"]),
        (["nobody"], "once", ["web"]),
    ],
)
def test_a_service_with_profiles_runs_if_one_of_them_is_asked_for(
    profiles: Sequence[str], variable: str, services: Sequence[str]
) -> None:
    found = chosen(*profiles, environment={"COMPOSE_PROFILES": variable})
    assert list(found.model["services"]) == services


def test_who_is_left_out_is_said_and_nothing_else_of_it() -> None:
    lines = [str(note) for note in chosen().notes]
    said = "profiles (left out): deployed only with --profile NAME"
    assert lines == [f"f.yml:4: service debug: {said}", f"f.yml:5: service migrate: {said}"]
    assert [note.key for note in chosen("debug").notes] == ["pid"]


def test_secrets_that_only_such_services_use_are_not_made() -> None:
    assert list(chosen().model["secrets"]) == ["all", "idle"]
    assert list(chosen("debug").model["secrets"]) == ["all", "idle", "key"]


def test_what_is_printed_deploys_the_same_services_again() -> None:
    printed = render(chosen("once"))
    assert "profiles" not in printed
    assert list(load([("f.yml", printed)], {}).model["services"]) == ["migrate", "web"]


def test_profiles_may_stand_in_a_later_file() -> None:
    over = "services: {b: {profiles: [x]}}"
    assert list(stack("services: {a: {image: x}, b: {image: x}}", over).services) == ["shop_a"]


@pytest.mark.parametrize(
    "key",
    ["use_api_socket: true", "models: [m]", "provider: {type: x}", "pre_start: [{command: x}]",
     "env_file: absent.env"],
)  # fmt: skip
def test_only_a_service_that_runs_is_refused(key: str) -> None:
    text = f"services: {{web: {{image: a}}, extra: {{image: a, profiles: [extra], {key}}}}}"
    files = [("f.yml", f"{text}\nmodels: {{m: {{model: x}}}}")]

    def read_file(path: str) -> str:
        raise FileNotFoundError(path)

    def read(*profiles: str) -> Loaded:
        return load(files, {}, asked_profiles=profiles, read_file=read_file, is_compose=True)

    assert list(specs(read(), "s", read_data=read_data).services) == ["s_web"]
    assert [note.key for note in read().notes] == ["profiles"]
    with pytest.raises(ComposeError, match=f"f.yml:1: service extra: {key.partition(':')[0]}: "):
        specs(read("extra"), "s", read_data=read_data)
