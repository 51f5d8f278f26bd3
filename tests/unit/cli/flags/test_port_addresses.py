"""`--publish` with an address, at `service create` and `update`."""

import pytest

from swarmd.cli.commands.service.create import update as update_command
from swarmd.cli.commands.service.manage import published_ports
from swarmd.cli.commands.service.update import list_port_warnings
from swarmd.errors import InvalidArgumentError
from tests.unit.cli.commands.service.helpers.spec import created, flags, updated

LABEL = "swarmd.publish-on"
BOTH = "-p 127.0.0.1:53:5353 -p [::1]:53:5353"


@pytest.mark.parametrize(
    ("create", "update", "label", "numbers"),
    [
        (BOTH, "--replicas 2", "127.0.0.1:53,[::1]:53", [53]),
        (BOTH, "--publish-add 80:80", "127.0.0.1:53,[::1]:53", [53, 80]),
        (BOTH, "--publish-add 127.0.0.1:53:5353", "127.0.0.1:53,[::1]:53", [53]),
        (BOTH, "--publish-rm 127.0.0.1:53:5353", "[::1]:53", [53]),
        (BOTH, "--publish-rm 127.0.0.1:53:5353 --publish-rm [::1]:53:5353", None, []),
        (BOTH, "--publish-rm 5353", None, []),
        (BOTH, "--publish-rm 5353 --publish-add 53:5353", None, [53]),
        ("-p 80:80", "--publish-add 127.0.0.1:80:80", "127.0.0.1:80", [80]),
        ("-p 80:80", "--publish-rm 127.0.0.1:80:80", None, []),
        ("-p 80:80", f"--publish-add 81:81 --label-add {LABEL}=[::1]:81", "[::1]:81", [80, 81]),
        ("-p target=80,published=81,mode=host,host_ip=FD00::/8", "--force", "[fd00::/8]:81", [81]),
    ],
)
def test_the_label_follows_the_flags(create, update, label, numbers):
    spec = updated(created(create), update)
    assert spec["Labels"].get(LABEL) == label
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == numbers


def test_adding_a_port_again_without_its_address_does_not_open_it():
    with pytest.raises(InvalidArgumentError, match="remove one of the two"):
        updated(created(BOTH), "--publish-add 53:5353")


def test_the_list_shows_each_address_with_its_ranges():
    port = {"Protocol": "tcp", "PublishMode": "ingress", "TargetPort": 9}
    limited = [{**port, "PublishedPort": n, "HostIPs": ["127.0.0.1", "::1"]} for n in (80, 81)]
    assert published_ports([*limited, {**port, "PublishedPort": 82}]) == (
        "*:82->9/tcp, 127.0.0.1:80-81->9/tcp, [::1]:80-81->9/tcp"
    )


@pytest.mark.parametrize(
    ("removed", "numbers", "warning"),
    [
        ("8181:80", [8180, 9090], ""),
        ("80", [9090], ""),
        ("published=9090,target=90,protocol=tcp,mode=host", [8180, 8181], ""),
        ("8182:80", [9090], "as Docker does: 8180:80 and 8181:80"),
        ("8181", [8180, 8181, 9090], "removes nothing. Name one of the service's: 8180:80 or"),
        ("90", [8180, 8181, 9090], "published=9090,target=90,protocol=tcp,mode=host"),
    ],
)
def test_the_named_pair_is_removed_and_any_other_outcome_is_told(removed, numbers, warning):
    spec = created("-p 8180:80 -p 8181:80 -p published=9090,target=90,mode=host")
    args = f"--publish-rm {removed}"
    ports = updated(spec, args)["EndpointSpec"]["Ports"]
    assert [port["PublishedPort"] for port in ports] == numbers
    said = list(list_port_warnings(spec, flags(update_command, args)))
    assert [warning in text for text in said] == ([True] if warning else [])
