"""Each field of Docker's service, task and network specs has an effect, or is known to have none.

A container's fields are followed from the API's JSON into the engine's request.  For each other
field, a row names the test that shows its effect.  A new field fails here until it has a row.
"""

import base64
import json
import re

import pytest
from msgspec import inspect

from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.wire import network
from swarmd.wire.container import container_request
from swarmd.wire.service import decode_spec
from tests.house.tree import ROOT
from tests.unit.wire.helpers.container import ALONE, PLACE, TASK

CONTAINER = "TaskTemplate.ContainerSpec"
MOUNTS = f"{CONTAINER}.Mounts"
SELINUX = f"{CONTAINER}.Privileges.SELinuxContext"
RESOURCES = "TaskTemplate.Resources"
PROFILE = base64.b64encode(b'{"defaultAction":"SCMP_ACT_LOG"}').decode()

#: A field, a value for it, and what the engine's request then has.
REACH_THE_ENGINE = {
    f"{CONTAINER}.Image": ("nginx:1", '"Image":"nginx:1"'),
    f"{CONTAINER}.Labels": ({"a": "b"}, '"a":"b"'),
    f"{CONTAINER}.Command": (["sh"], '"Entrypoint":["sh"]'),
    f"{CONTAINER}.Args": (["-x"], '"Cmd":["-x"]'),
    f"{CONTAINER}.Hostname": ("h", '"Hostname":"h"'),
    f"{CONTAINER}.Env": (["A=b"], '"Env":["A=b"]'),
    f"{CONTAINER}.Dir": ("/w", '"WorkingDir":"/w"'),
    f"{CONTAINER}.User": ("7", '"User":"7"'),
    f"{CONTAINER}.Groups": (["8"], '"GroupAdd":["8"]'),
    f"{CONTAINER}.Init": (True, '"Init":true'),
    f"{CONTAINER}.StopSignal": ("SIGINT", '"StopSignal":"SIGINT"'),
    f"{CONTAINER}.StopGracePeriod": (3 * SECOND, '"StopTimeout":3'),
    f"{CONTAINER}.TTY": (True, '"Tty":true'),
    f"{CONTAINER}.OpenStdin": (True, '"OpenStdin":true'),
    f"{CONTAINER}.ReadOnly": (True, '"ReadonlyRootfs":true'),
    f"{CONTAINER}.Hosts": (["10.0.0.9 db"], '"ExtraHosts":["db:10.0.0.9"]'),
    f"{CONTAINER}.Isolation": ("process", '"Isolation":"process"'),
    f"{CONTAINER}.Sysctls": ({"net.x": "1"}, '"Sysctls":{"net.x":"1"}'),
    f"{CONTAINER}.CapabilityAdd": (["CAP_KILL"], '"CapAdd":["CAP_KILL"]'),
    f"{CONTAINER}.CapabilityDrop": (["CAP_KILL"], '"CapDrop":["CAP_KILL"]'),
    f"{CONTAINER}.OomScoreAdj": (5, '"OomScoreAdj":5'),
    f"{CONTAINER}.Ulimits.Name": ("nproc", '"Name":"nproc"'),
    f"{CONTAINER}.Ulimits.Soft": (5, '"Soft":5'),
    f"{CONTAINER}.Ulimits.Hard": (6, '"Hard":6'),
    f"{CONTAINER}.DNSConfig.Nameservers": (["10.0.0.2"], '"Dns":["10.0.0.2"]'),
    f"{CONTAINER}.DNSConfig.Search": (["a.b"], '"DnsSearch":["a.b"]'),
    f"{CONTAINER}.DNSConfig.Options": (["rotate"], '"DnsOptions":["rotate"]'),
    f"{CONTAINER}.Healthcheck.Test": (["CMD", "true"], '"Test":["CMD","true"]'),
    f"{CONTAINER}.Healthcheck.Interval": (7, '"Interval":7'),
    f"{CONTAINER}.Healthcheck.Timeout": (7, '"Timeout":7'),
    f"{CONTAINER}.Healthcheck.StartPeriod": (7, '"StartPeriod":7'),
    f"{CONTAINER}.Healthcheck.StartInterval": (7, '"StartInterval":7'),
    f"{CONTAINER}.Healthcheck.Retries": (7, '"Retries":7'),
    f"{CONTAINER}.Privileges.NoNewPrivileges": (True, "no-new-privileges=true"),
    f"{CONTAINER}.Privileges.AppArmor.Mode": ("disabled", "apparmor=unconfined"),
    f"{CONTAINER}.Privileges.Seccomp.Mode": ("unconfined", "seccomp=unconfined"),
    f"{CONTAINER}.Privileges.Seccomp.Profile": (PROFILE, "SCMP_ACT_LOG"),
    f"{SELINUX}.Disable": (True, "label=disable"),
    f"{SELINUX}.User": ("u", "label=user:u"),
    f"{SELINUX}.Role": ("r", "label=role:r"),
    f"{SELINUX}.Type": ("t", "label=type:t"),
    f"{SELINUX}.Level": ("s0", "label=level:s0"),
    f"{MOUNTS}.Type": ("tmpfs", '"Type":"tmpfs"'),
    f"{MOUNTS}.Source": ("data", '"Source":"data"'),
    f"{MOUNTS}.Target": ("/other", '"Target":"/other"'),
    f"{MOUNTS}.ReadOnly": (True, '"ReadOnly":true'),
    f"{MOUNTS}.BindOptions.Propagation": ("rslave", '"Propagation":"rslave"'),
    f"{MOUNTS}.BindOptions.NonRecursive": (True, '"NonRecursive":true'),
    f"{MOUNTS}.BindOptions.CreateMountpoint": (True, '"CreateMountpoint":true'),
    f"{MOUNTS}.BindOptions.ReadOnlyNonRecursive": (True, '"ReadOnlyNonRecursive":true'),
    f"{MOUNTS}.BindOptions.ReadOnlyForceRecursive": (True, '"ReadOnlyForceRecursive":true'),
    f"{MOUNTS}.VolumeOptions.NoCopy": (True, '"NoCopy":true'),
    f"{MOUNTS}.VolumeOptions.Labels": ({"a": "b"}, '"Labels":{"a":"b"}'),
    f"{MOUNTS}.VolumeOptions.Subpath": ("part", '"Subpath":"part"'),
    f"{MOUNTS}.VolumeOptions.DriverConfig.Name": ("nfs", '"DriverConfig":{"Name":"nfs"'),
    f"{MOUNTS}.VolumeOptions.DriverConfig.Options": ({"o": "ro"}, '"Options":{"o":"ro"}'),
    f"{MOUNTS}.TmpfsOptions.SizeBytes": (9, '"SizeBytes":9'),
    f"{MOUNTS}.TmpfsOptions.Mode": (448, '"Mode":448'),
    f"{MOUNTS}.TmpfsOptions.Options": ([["exec"]], '"Options":[["exec"]]'),
    f"{RESOURCES}.Limits.NanoCPUs": (5, '"NanoCpus":5'),
    f"{RESOURCES}.Limits.MemoryBytes": (5, '"Memory":5'),
    f"{RESOURCES}.Limits.Pids": (5, '"PidsLimit":5'),
    f"{RESOURCES}.SwapBytes": (5, '"MemorySwap":105'),
    f"{RESOURCES}.MemorySwappiness": (5, '"MemorySwappiness":5'),
    "TaskTemplate.LogDriver.Name": ("local", '"LogConfig":{"Type":"local"'),
    "TaskTemplate.LogDriver.Options": ({"tag": "t"}, '"Config":{"tag":"t"}'),
    "Name": ("shop", '"com.docker.swarm.service.name":"shop"'),
}
#: What a field needs beside it.  A list stands for one item.
NEIGHBOURS = {
    CONTAINER: {"Image": "busybox"},
    MOUNTS: [{"Type": "volume", "Target": "/data"}],
    f"{CONTAINER}.Ulimits": [{"Name": "nofile"}],
    f"{CONTAINER}.Privileges.Seccomp": {"Mode": "custom"},
    RESOURCES: {"Limits": {"MemoryBytes": 100}},
}

CONTROL = "unit/dispatcher/control"
PLACE_TESTS = "unit/dispatcher/scheduler/test_place"
FILES = "unit/wire/test_payload_files"
PLANES = "unit/dispatcher/feed/test_planes"
#: A field, or all below it, and the file and the name of a test that shows its effect.
SHOWN_ELSEWHERE = {
    "Labels": ("unit/api/docker/test_services", "lists_are_filtered"),
    "Mode.Replicated": (f"{CONTROL}/test_replicated", "a_scale_up_fills_the_lowest_free_slots"),
    "Mode.Global": (f"{CONTROL}/test_global", "a_node_that_joins_later_gets_its_task"),
    "Mode.GlobalJob": (f"{CONTROL}/test_jobs", "a_global_job_runs_once_on_each_node"),
    "Mode.ReplicatedJob.MaxConcurrent": (f"{CONTROL}/test_jobs", "a_job_runs_at_its_concurrency"),
    "Mode.ReplicatedJob.TotalCompletions": (f"{CONTROL}/test_jobs", "changing_total_completions"),
    "UpdateConfig.Parallelism": (f"{CONTROL}/test_update", "parallelism_zero_replaces_all"),
    "UpdateConfig.Delay": (
        f"{CONTROL}/test_update",
        "slots_are_updated_in_sequence_with_the_delay",
    ),
    "UpdateConfig.FailureAction": (f"{CONTROL}/test_update", "continue_never_pauses"),
    "UpdateConfig.Monitor": (f"{CONTROL}/test_update", "a_task_that_dies_within_the_monitor"),
    "UpdateConfig.MaxFailureRatio": (f"{CONTROL}/test_update", "failures_up_to_the_ratio"),
    "UpdateConfig.Order": (f"{CONTROL}/test_update", "start_first_keeps_the_old_task"),
    "RollbackConfig": (f"{CONTROL}/test_rollback", "a_rollback_uses_its_own_config"),
    "EndpointSpec.Mode": (PLANES, "a_service_without_a_vip_has_only_backends"),
    "EndpointSpec.Ports": (PLANES, "mesh_ports_are_sent_to_every_node_and_host_ports_to_none"),
    "TaskTemplate.ForceUpdate": (f"{CONTROL}/test_kept_tasks", "tasks_are_replaced_only_for"),
    "TaskTemplate.Networks.Target": (PLANES, "a_service_is_sent_with_its_vip_aliases"),
    "TaskTemplate.Networks.Aliases": (PLANES, "a_service_is_sent_with_its_vip_aliases"),
    "TaskTemplate.Networks.DriverOpts": (
        "unit/wire/test_container_interfaces",
        "an_overlay_ignores",
    ),
    "TaskTemplate.Placement.Constraints": (PLACE_TESTS, "a_constraint_chooses_the_node"),
    "TaskTemplate.Placement.Preferences": (PLACE_TESTS, "preferences_divide_evenly_among_zones"),
    "TaskTemplate.Placement.MaxReplicas": (PLACE_TESTS, "max_replicas_per_node_is_enforced"),
    "TaskTemplate.Placement.Platforms": (PLACE_TESTS, "platforms_have_aliases"),
    "TaskTemplate.RestartPolicy.Condition": (f"{CONTROL}/test_replicated", "a_task_that_finished"),
    "TaskTemplate.RestartPolicy.Delay": (
        f"{CONTROL}/test_replicated",
        "a_failed_task_is_restarted",
    ),
    "TaskTemplate.RestartPolicy.MaxAttempts": (
        f"{CONTROL}/test_replicated",
        "attempts_are_counted",
    ),
    "TaskTemplate.RestartPolicy.Window": (f"{CONTROL}/test_replicated", "attempts_outside"),
    f"{RESOURCES}.Reservations": (PLACE_TESTS, "reservations_are_never_exceeded"),
    f"{RESOURCES}.Reservations.GenericResources": (
        "unit/dispatcher/scheduler/test_scheduling_rules",
        "generic_resources_are_allocated_once",
    ),
    f"{CONTAINER}.Secrets": (FILES, "a_file_has_the_owner_and_mode_that_the_spec_says"),
    f"{CONTAINER}.Configs": (FILES, "each_file_is_mounted_at_its_target"),
    "Networks": ("unit/api/docker/test_services", "networks_in_their_old_place_are_moved"),
}
NETWORKS_SHOWN_ELSEWHERE = {
    "Name": ("unit/dataplane/dns/test_zone", "a_task_finds_the_services_of_its_networks"),
    "Labels": ("unit/api/proxy/test_network_views", "a_list_shows_what_its_filters_say"),
    "Driver": ("unit/agent/test_node_local", "ipvlan_is_requested"),
    "ConfigFrom": ("unit/agent/test_node_local", "a_configuration_is_copied"),
    "Options": ("real/networking/test_published_tasks", "a_published_task_has_the_mtu"),
    "Internal": ("unit/dataplane/overlay/test_plan", "an_internal_network_is_internal"),
    "Attachable": ("real/networking/test_plain_containers", "a_network_takes_no_containers"),
    "Ingress": ("unit/api/docker/test_networks", "the_ingress_network_stays_while"),
    "EnableIPv6": (f"{CONTROL}/test_allocate", "an_ipv6_address_is_derived"),
    "IPAM.Config.Subnet": (f"{CONTROL}/test_allocate", "addresses_continue_in_the_next_subnet"),
    "IPAM.Config.IPRange": (f"{CONTROL}/test_allocate", "addresses_come_from_the_range"),
    "IPAM.Config.Gateway": (f"{CONTROL}/test_allocate", "the_swarm_allocates_the_addresses"),
    "IPAM.Config.AuxiliaryAddresses": (f"{CONTROL}/test_allocate", "reserved_addresses_are_never"),
}
#: Docker stores these, and does nothing with them on Linux.
IGNORED = {f"{MOUNTS}.Consistency"}
NETWORKS_IGNORED = {"IPAM.Options"}
#: Their other values are refused: see "What swarmd refuses" in docs/reference/from-swarm.md.
REFUSED = {f"{CONTAINER}.Privileges.CredentialSpec", "TaskTemplate.Runtime"}
NETWORKS_REFUSED = {"EnableIPv4", "ConfigOnly", "IPAM.Driver"}
#: The leader fills these in.  They are not Docker's.
OWN = {
    "ReadsTraefik",
    "DockerSocket",
    "TaskTemplate.Networks.NodeLocal",
    "TaskTemplate.Networks.IsEncrypted",
}


def list_fields(kind: inspect.Type, path: str = "") -> list[str]:
    """Return the paths in JSON of the innermost fields."""
    match kind:
        case inspect.UnionType(types=types):
            return list_fields(types[0], path)
        case inspect.VarTupleType(item_type=item):
            return list_fields(item, path)
        case inspect.StructType(fields=fields) if fields:
            prefix = path and f"{path}."
            return [
                one
                for field in fields
                for one in list_fields(field.type, prefix + field.encode_name)
            ]
    return [path]


def build_spec(field: str, value: object, path: str = "") -> object:
    """Return the JSON below `path` of a spec in which the field has the value."""
    if path == field:
        return value
    neighbours = NEIGHBOURS.get(path, {})
    name = field.removeprefix(path).lstrip(".").partition(".")[0]
    inner = {name: build_spec(field, value, f"{path}.{name}".lstrip("."))}
    return [neighbours[0] | inner] if isinstance(neighbours, list) else neighbours | inner


@pytest.mark.parametrize(("field", "row"), REACH_THE_ENGINE.items(), ids=REACH_THE_ENGINE)
def test_a_containers_field_reaches_the_engine(field, row):
    value, expected = row
    document = {"Name": "web", "Mode": {"Replicated": {}}} | build_spec(field, value)
    document.setdefault("TaskTemplate", {}).setdefault("ContainerSpec", NEIGHBOURS[CONTAINER])
    spec = decode_spec(json.dumps(document).encode(), (1, 55))
    assert expected in container_request(TASK, spec, PLACE, ALONE).body.decode()


@pytest.mark.parametrize(
    ("kind", "rows"),
    [
        (ServiceSpec, {*REACH_THE_ENGINE, *SHOWN_ELSEWHERE, *IGNORED, *REFUSED, *OWN}),
        (network._Create, {*NETWORKS_SHOWN_ELSEWHERE, *NETWORKS_IGNORED, *NETWORKS_REFUSED}),
    ],
    ids=["service", "network"],
)
def test_each_field_has_a_row_and_each_row_a_field(kind, rows):
    fields = list_fields(inspect.type_info(kind))
    pairs = [(row, field) for row in rows for field in fields if f"{field}.".startswith(f"{row}.")]
    assert set(fields) == {field for _, field in pairs}
    assert rows == {row for row, _ in pairs}


def test_the_named_tests_exist():
    for file, name in (*SHOWN_ELSEWHERE.values(), *NETWORKS_SHOWN_ELSEWHERE.values()):
        assert re.search(f"def test_{name}", (ROOT / f"tests/{file}.py").read_text()), (file, name)
