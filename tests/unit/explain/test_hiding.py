"""Plans, differences and the history hide a spec's free text, whatever its name."""

import json

import pytest

from swarmd.engine.version import NEWEST_API
from swarmd.explain import fields
from swarmd.explain.differences import FieldChange, field_changes
from swarmd.explain.hiding import hide_values
from swarmd.store.view import View
from swarmd.wire.service import decode_spec


def list_changes(template: dict, labels: dict | None = None) -> tuple[FieldChange, ...]:
    body = {"Name": "web", "Labels": labels, "TaskTemplate": {"ContainerSpec": {}, **template}}
    spec = decode_spec(json.dumps(body).encode(), NEWEST_API)
    return field_changes("service", None, fields.of_spec(View(), spec))


def in_container(**keys: object) -> dict:
    return {"ContainerSpec": keys}


def in_mount(**options: object) -> dict:
    return in_container(Mounts=[{"Type": "volume", "Target": "/data", "VolumeOptions": options}])


@pytest.mark.parametrize(
    ("field", "template", "labels"),
    [
        ("environment.STRIPE_SK", in_container(Env=["STRIPE_SK=hush"]), {}),
        ("environment.HOOK", in_container(Env=["HOOK=https://chat/T1/hush"]), {}),
        ("command", in_container(Args=["mysql", "-phush"]), {}),
        ("entrypoint", in_container(Command=["redis-server", "--requirepass", "hush"]), {}),
        ("healthcheck.test", in_container(Healthcheck={"Test": ["CMD", "cli", "-a", "hush"]}), {}),
        ("labels.a", in_container(Labels={"a": "hush"}), {}),
        ("labels.x.labels.swarmd.api", in_container(Labels={"x.labels.swarmd.api": "hush"}), {}),
        ("labels.swarmd.post-start", in_container(Labels={"swarmd.post-start": "hush"}), {}),
        ("deploy.labels.traefik.users", {}, {"traefik.users": "me:hush"}),
        ("deploy.labels.swarmd.backup-command", {}, {"swarmd.backup-command": "dump -phush"}),
        ("logging.options.url", {"LogDriver": {"Name": "loki", "Options": {"url": "hush"}}}, {}),
        ("volumes./data", in_mount(DriverConfig={"Options": {"a": '"}', "o": "hush"}}), {}),
        ("volumes./data", in_mount(Labels={"a": "hush"}), {}),
        ("networks.n", {"Networks": [{"Target": "n", "DriverOpts": {"a": "hush"}}]}, {}),
    ],
)
def test_free_text_is_named_without_its_value(field: str, template: dict, labels: dict) -> None:
    changes = list_changes(template, labels)
    assert "hush" in str(changes)
    hidden = hide_values("service", changes)
    assert "hush" not in str(hidden)
    assert [change.field for change in hidden if "(hidden)" in change.after] == [field]


def test_what_shapes_a_deployment_is_shown() -> None:
    container = in_mount(Subpath="a")["ContainerSpec"] | {
        "Image": "web:2",
        "Env": ["EMPTY="],
        "Labels": {"swarmd.shm-size": "1g"},
    }
    changes = list_changes(
        {"ContainerSpec": container, "Placement": {"Constraints": ["node.labels.key==a"]}},
        {"swarmd.route": "shop.example", "swarmd.route-allow": "10.0.0.0/8"},
    )
    assert hide_values("service", changes) == changes


@pytest.mark.parametrize(
    ("kind", "field", "after"),
    [
        ("network", "driver_opts.token", "(hidden)"),
        ("secret", "labels.a", "(hidden)"),
        ("swarm", "labels.a", "(hidden)"),
        ("node", "labels.zone", "text"),
    ],
)
def test_other_objects(kind: str, field: str, after: str) -> None:
    (change,) = hide_values(kind, [FieldChange(field=field, after="text")])
    assert change == FieldChange(field=field, after=after)
