"""The host name of a task in several networks leads to its addresses in its own networks."""

import json

import pytest
from msgspec.structs import replace

from swarmd.model.containers.container_options import VOLUMES_FROM
from swarmd.model.deployment.project import COMPOSE, DOMAIN_NAME
from swarmd.model.network import NetworkSpec
from swarmd.model.networking.devices import engine_name
from swarmd.model.spec import ContainerSpec, Mount, NetworkAttachmentConfig
from swarmd.model.task import Attachment, Partner
from swarmd.wire.container import container_request, hosts_text
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.unit.wire.helpers.container import PLACE, TASK, spec

ID = "0123456789abcdef"
SHORT_ID = ID[:12]
ADDRESSES = {"ingress": ("10.0.0.5",), "back": ("10.0.1.5",), "front": ("10.0.2.5", "fd00::5")}
LAN = NetworkAttachmentConfig(
    target="lan", node_local=NetworkSpec(name="lan", labels={}, driver="macvlan")
)


def scene(own, *, is_published=True, service_labels=None, **container):
    """Return a task, its spec and its networks."""
    configs = tuple(LAN if name == "lan" else NetworkAttachmentConfig(target=name) for name in own)
    wanted = spec(ContainerSpec(image="busybox", **container), networks=configs)
    joined = [name for name in ADDRESSES if name in own or (name == "ingress" and is_published)]
    task = replace(
        TASK,
        attachments=tuple(Attachment(network_id=n, addresses=ADDRESSES[n]) for n in joined),
        local_attachments=(Attachment(network_id="lan", addresses=("192.168.1.5",)),),
        partners=(Partner(service="data", task_id="t9", container="c9"),),
    )
    endpoints = tuple(TaskEndpoint(network=engine_name(name)) for name in joined)
    return task, replace(wanted, labels=service_labels or {}), TaskNetworks(endpoints=endpoints)


def create(own, **parts):
    task, wanted, networks = scene(own, **parts)
    return container_request(task, wanted, PLACE, networks, hosts_at="/docker/swarmd-hosts/t1")


def list_lines(own, **parts):
    task, wanted, _ = scene(own, **parts)
    text = hosts_text(task, wanted, PLACE, ID, ("172.17.0.1", "fd17::1"))
    return [tuple(line.split("\t")) for line in text.splitlines()]


@pytest.mark.parametrize(
    ("own", "addresses"),
    [
        (["back"], ["10.0.1.5"]),
        (["front", "back"], ["10.0.2.5", "fd00::5", "10.0.1.5"]),
        (["lan"], ["192.168.1.5"]),
        (["lan", "back"], ["10.0.1.5", "192.168.1.5"]),
    ],
)
def test_the_host_name_has_the_addresses_of_the_own_networks_in_their_order(own, addresses):
    request = create(own)
    assert request.has_hosts_file
    assert "Hostname" not in json.loads(request.body), "it stays the container's id"
    assert [address for address, names in list_lines(own) if names == SHORT_ID] == addresses


@pytest.mark.parametrize(
    ("own", "parts", "has_file"),
    [
        (["back"], {"is_published": False}, False),
        (["back", "front"], {"is_published": False}, True),
        ([], {}, False),
        (["back"], {"hostname": "db"}, True),
        (["back"], {"service_labels": {COMPOSE: "yes"}}, False),
        (["back"], {"mounts": (Mount(type="bind", source="/h", target="/etc/hosts"),)}, False),
        (["back"], {"is_published": False, "labels": {VOLUMES_FROM: "data"}}, True),
    ],
)
def test_the_engines_file_stays_where_it_is_right(own, parts, has_file):
    assert create(own, **parts).has_hosts_file is has_file


@pytest.mark.parametrize("is_read_only", [False, True])
def test_the_file_is_as_writable_as_the_engines(is_read_only):
    (mount,) = json.loads(create(["back"], read_only=is_read_only).body)["HostConfig"]["Mounts"]
    assert (mount["Source"], mount["Target"]) == ("/docker/swarmd-hosts/t1", "/etc/hosts")
    assert mount["ReadOnly"] is is_read_only


def test_the_file_has_all_else_that_the_engine_would_write():
    lines = list_lines(
        ["back"],
        hostname="db-{{.Task.Slot}}",
        service_labels={DOMAIN_NAME: "example.com"},
        hosts=("fd00::9 far", "host-gateway outside"),
    )
    assert lines[:2] == [
        ("127.0.0.1", "localhost"),
        ("::1", "localhost ip6-localhost ip6-loopback"),
    ]
    assert lines[-4:] == [
        ("fd00::9", "far"),
        ("172.17.0.1", "outside"),
        ("fd17::1", "outside"),
        ("10.0.1.5", "db-2.example.com db-2"),
    ]


def test_localhost_has_no_ipv6_address_in_a_container_without_ipv6():
    lines = list_lines(["back"], sysctls={"net.ipv6.conf.all.disable_ipv6": "1"})
    assert lines == [("127.0.0.1", "localhost"), ("10.0.1.5", SHORT_ID)]
