"""Under `up`, an unset variable does not blank a deployed value."""

import json

import pytest

from swarmd import compose
from swarmd.compose.errors import ComposeError
from swarmd.compose.unset_variables import check_unset_variables
from tests.unit.stacks.simulated import simulated


def check(before: dict, after: dict, variables_before: dict[str, str], **sections) -> None:
    def load(web: dict, variables: dict[str, str]) -> tuple[compose.Loaded, compose.StackSpecs]:
        base = {"image": "busybox", "user": "${V}"}
        services = {"web": {"image": "busybox", **web}, "base": base}
        loaded = compose.load(
            [("compose.yaml", json.dumps({"services": services, **sections}))],
            variables,
            read_file=lambda _path: "URL=db://${V}@db\n",
            folder="/shop",
            is_compose=True,
        )
        return loaded, compose.specs(loaded, "shop", read_data=lambda _path: b"")

    _, deployed = load(before, variables_before)
    check_unset_variables(*load(after, {}), {"shop_web": deployed.services["shop_web"]})


USES = [
    {"environment": {"A": "${V}"}},
    {"environment": ["B=1", "URL=db://app:$V@db"]},
    {"environment": ["V"]},
    {"env_file": "app.env"},
    {"labels": {"a.b": "${V}"}},
    {"deploy": {"labels": ["swarmd.route-allow=${V}"]}},
    {"command": "serve --password=${V}"},
    {"entrypoint": ["serve", "${V}"]},
    {"user": "${V}"},
    {"image": "busybox:1${V}"},
    {"healthcheck": {"test": ["CMD", "ping", "${V}"]}},
    {"volumes": ["/srv${V}/data:/data"]},
    {"ports": ["${V}:80"]},
    {"extends": "base"},
]


@pytest.mark.parametrize("web", USES, ids=str)
def test_a_variable_that_was_set_is_missed(web: dict) -> None:
    with pytest.raises(ComposeError, match=r"compose.yaml:1: service web: .*not set.*-\}"):
        check(web, web, {"V": "8080"})


@pytest.mark.parametrize("web", USES, ids=str)
def test_one_that_was_never_set_is_not(web: dict) -> None:
    check(web, web | {"working_dir": "/app"}, {})


@pytest.mark.parametrize(
    "environment", [{"A": "${V-}"}, {"A": ""}, {}, {"A": "other", "NEW": "${V}"}], ids=str
)
def test_a_value_may_be_emptied_on_purpose(environment: dict) -> None:
    check({"environment": {"A": "${V}"}}, {"environment": environment}, {"V": "secret"})


def test_the_name_of_a_volume_counts() -> None:
    web = {"volumes": ["data:/data"]}
    with pytest.raises(ComposeError, match="deployed value of volumes"):
        check(web, web, {"V": "live"}, volumes={"data": {"name": "data${V}"}})


@pytest.mark.slow
def test_the_content_of_a_config_counts(tmp_path, monkeypatch) -> None:
    project = {
        "services": {"web": {"image": "busybox", "configs": ["app"]}},
        "configs": {"app": {"content": "password=${DB_PASSWORD}"}},
    }
    (tmp_path / "compose.yaml").write_text(json.dumps(project))
    up = f"up -d --pull never -p shop -f {tmp_path}/compose.yaml"
    with simulated(1, tmp_path) as shop:
        shop.ok(up)
        shop.ok(up)  # it has never been set
        with monkeypatch.context() as patch:
            patch.setenv("DB_PASSWORD", "hush")
            shop.ok(up)
        refusal = shop(up).err
        assert "config app: variable DB_PASSWORD is not set" in refusal
        assert "would blank" in refusal
        assert shop.state()["shop_app"] == b"password=hush"
