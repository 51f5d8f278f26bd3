"""One file means one thing to Docker's stacks and another to Compose; a stack says where."""

import re
import textwrap
from functools import partial
from typing import Any

import pytest

from swarmd.api.writes.rehearsal import rehearse
from swarmd.compose import ComposeError, Loaded, load, specs, within_grants
from swarmd.compose.dialects.differences import with_differences
from tests.unit.compose.files import FOLDER, container, loaded, read_data, refusal, service, stack

FILES = {"quoted.env": 'A="b" # c\n', "plain.env": "A=b\n"}


def read(*texts: str, is_compose: bool = True) -> Loaded:
    files = [(f"{number}.yml", textwrap.dedent(text)) for number, text in enumerate(texts)]
    return load(
        files, {"SET": "1"}, read_file=FILES.__getitem__, folder=FOLDER, is_compose=is_compose
    )


def composed(*texts: str) -> dict[str, Any]:
    found = specs(read(*texts), "shop", read_data=read_data)
    rehearse(found)
    return {name: spec["TaskTemplate"] for name, spec in found.services.items()}


def told(*texts: str) -> list[str]:
    found = with_differences(read(*texts, is_compose=False), partial(read, *texts))
    return [note.key for note in found.notes]


@pytest.mark.parametrize(
    ("first", "second", "keys"),
    [
        ("env_file: quoted.env", "", ["environment"]),
        ("environment: {SET: ''}", "", ["environment"]),
        ("command: 'echo #1'", "", ["command"]),
        ("command: a && b", "", ["command"]),
        ("entrypoint: []", "", ["entrypoint"]),
        ("restart: 'no'", "", ["restart"]),
        ("command: echo $? $SET", "", ["command"]),
        ("read_only: true", "read_only: false", ["read_only"]),
        ("ports: ['80:80']", "ports: ['80:81']", ["ports"]),
        ("environment: {A: c}", "env_file: plain.env", ["environment"]),
        ("env_file: plain.env\nexpose: [80]\nlinks: [web]\ntty: false\ncommand: []", "", []),
        ("ports: [{target: 80, published: 80, mode: host}, {target: 53, protocol: udp}]", "", []),
        ("ports: [{target: 81, published: 81}]", "ports: [{target: 80, published: 80}]", []),
        ("ports: ['81:81']\ncap_add: [KILL]", "ports: ['80:80']\ncap_add: [KILL]", []),
        ("volumes: ['./a:/a:cached']\npull_policy: always\ncommand: sh -c 'a && b'", "", []),
    ],
)
def test_a_stack_warns_of_each_difference_and_of_nothing_else(
    first: str, second: str, keys: list[str]
) -> None:
    assert told(service(first), service(second)) == keys


@pytest.mark.parametrize(
    ("texts", "words"),
    [
        ([service("volumes: ['/a:/x', '/b:/x']")], "only the last mount"),
        ([service("extra_hosts: ['a:192.0.2.1,192.0.2.2']")], "splits the addresses"),
        ([service("hostname: $? $SET"), "services: {other: {image: a}}"], "write $$"),
        ([service("read_only: true"), service("read_only: false")], "merges the files"),
        (["services: {a: {image: a, tty: true}, b: {extends: a, tty: false}}"], "merges the files"),
    ],
)
def test_a_note_blames_merging_only_where_something_is_merged(texts: list[str], words: str) -> None:
    (note,) = with_differences(read(*texts, is_compose=False), partial(read, *texts)).notes
    assert words in note.text


def test_a_lone_dollar_is_dropped_or_refused_as_docker_does_and_kept_as_compose_does() -> None:
    found: Any = stack(service("command: a $? $B"), environment={"B": "b"}).services
    assert found["shop_web"]["TaskTemplate"]["ContainerSpec"]["Args"] == ["a", "?", "b"]
    assert "invalid interpolation" in refusal(service("command: a $B $?")).problem
    assert composed(service("command: a $?"))["shop_web"]["ContainerSpec"]["Args"] == ["a", "$?"]


def test_keywords_of_ports_may_have_any_case() -> None:
    found = loaded(service("ports: [{target: 80, protocol: TCP, mode: Host}]"))
    assert found.model["services"]["web"]["ports"] == [
        {"target": 80, "protocol": "tcp", "mode": "host"}
    ]


def test_a_service_with_a_dot_answers_to_its_name() -> None:
    found = composed("services: {a.b: {image: x}, c: {image: x, links: [a.b]}}")
    assert list(found) == ["shop_a-b", "shop_c"]
    assert found["shop_a-b"]["Networks"][0]["Aliases"] == ["a.b"]
    assert "same name as a-b" in refusal("services: {a.b: {image: x}, a-b: {image: x}}").problem


@pytest.mark.parametrize(
    ("body", "member", "value"),
    [
        ("entrypoint: []", "Command", [""]),
        ("environment: {A: 'room/{{ .Room }}'}", "Env", ['A=room/{{"{{"}} .Room }}']),
        ("environment: {A: '{{.Task.Slot}}'}", "Env", ["A={{.Task.Slot}}"]),
        (
            "tmpfs: ['/run:exec,size=1k']",
            "Mounts",
            [
                {
                    "Type": "tmpfs",
                    "Target": "/run",
                    "TmpfsOptions": {"SizeBytes": 1024, "Options": [["exec"]]},
                }
            ],
        ),
        (
            "security_opt: ['no-new-privileges:true', seccomp=unconfined, 'label:disable']",
            "Privileges",
            {
                "NoNewPrivileges": True,
                "Seccomp": {"Mode": "unconfined"},
                "SELinuxContext": {"Disable": True},
            },
        ),
    ],
)
def test_compose_honours_what_a_stack_does_not(body: str, member: str, value: object) -> None:
    assert composed(service(body))["shop_web"]["ContainerSpec"][member] == value
    assert (container(body).get(member) == value) is (".Task" in body)  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("body", "condition"),
    [("restart: 'no'", "none"), ("", "on-failure"), ("restart: unless-stopped", "any")],
)
def test_in_compose_a_container_that_has_done_its_work_stays_stopped(
    body: str, condition: str
) -> None:
    assert composed(service(body))["shop_web"]["RestartPolicy"] == {"Condition": condition}


def test_names_and_modes_of_networks() -> None:
    found = composed("""
        services:
          db: {image: x, container_name: shop-db}
          app: {image: x, links: ["db:sql"]}
          alone: {image: x, network_mode: host}
          shut: {image: x, network_mode: none, container_name: box, ports: ["80:80"]}
        """)
    assert found["shop_db"]["Networks"][0]["Aliases"] == ["sql", "shop-db", "db"]
    assert found["shop_alone"]["Networks"] == [{"Target": "host"}]
    assert found["shop_shut"]["Networks"] == [{"Target": "none"}]


@pytest.mark.parametrize("partner", ["service:db", "container:the-db"])
def test_a_service_joins_the_namespaces_of_another_without_a_grant(partner: str) -> None:
    text = f"""
        services:
          db: {{image: x, container_name: the-db, ipc: shareable, shm_size: 1k}}
          app:
            image: x
            network_mode: {partner}
            pid: {partner}
            ipc: {partner}
            volumes_from: ["{partner}:ro"]
        """
    assert not within_grants(read(text), lambda: [[]]).notes
    db, app = (one["ContainerSpec"] for one in composed(text).values())
    assert "Mounts" not in db
    assert db["Labels"].items() > {("swarmd.ipc", "shareable"), ("swarmd.shm-size", "1024")}
    joined = {(f"swarmd.{what}-of", "shop_db") for what in ("network", "pid", "ipc")}
    assert app["Labels"].items() > {*joined, ("swarmd.volumes-from", "shop_db:ro")}


@pytest.mark.parametrize(
    ("db", "app", "problem"),
    [
        ("", "ipc: 'service:db'", "give it `ipc: shareable`"),
        ("ipc: shareable, tmpfs: /dev/shm", "ipc: 'service:db'", "give it `shm_size` instead"),
        ("pid: 'service:app'", "pid: 'service:db'", "dependency cycle"),
        ("", "network_mode: 'service:db', ports: [80]", "move the service's ports to db"),
    ],
)
def test_a_namespace_that_cannot_be_joined_is_refused(db: str, app: str, problem: str) -> None:
    with pytest.raises(ComposeError, match=problem):
        read(f"services: {{db: {{image: x, {db}}}, app: {{image: x, {app}}}}}")


@pytest.mark.parametrize("more", ["networks: [shut, default]", "networks: [shut]\nports: [80]"])
def test_a_manager_refuses_ways_into_the_network_none(more: str) -> None:
    with pytest.raises(ComposeError, match="nothing reaches a task in the network none"):
        composed(service(more, more="networks: {shut: {external: true, name: none}}"))


def test_only_a_privileged_hook_needs_a_grant() -> None:
    assert not within_grants(read(service("post_start: [{command: a, user: root}]")), list).notes
    with pytest.raises(ComposeError, match=r"pre_stop: no node allows it.*--allow privileged"):
        within_grants(read(service("pre_stop: [{command: a, privileged: true}]")), list)
    assert told(service("post_start: [{command: a b}]")) == ["post_start"]


def test_a_refusal_names_every_grant_that_the_service_lacks() -> None:
    found = read(service("privileged: true\npid: host\ndevices: [/dev/kmsg]"))
    with pytest.raises(ComposeError) as caught:
        within_grants(found, list)
    grants = re.findall(r"--allow ([^ ,]+)", str(caught.value))
    assert sorted(grants) == ["device=/dev/kmsg", "privileged"]
    assert not within_grants(found, lambda: [grants]).notes


@pytest.mark.parametrize("blank", ["", "# Add your own services here.\n"])
def test_a_blank_file_adds_nothing_to_a_project(blank: str) -> None:
    base = ("base.yml", "services: {web: {image: x}}")
    extras = ("extras.yml", blank)
    including = ("base.yml", "include: [extras.yml]\nservices: {web: {image: x}}")
    expected = load([base], {}, is_compose=True).model
    for files in ([base, extras], [extras, base], [including]):
        assert load(files, {}, read_file=lambda _path: blank, is_compose=True).model == expected
    with pytest.raises(ComposeError, match=r"extras.yml:1: .* the file is empty"):
        load([extras], {}, is_compose=True)
    with pytest.raises(ComposeError, match=r"extras.yml:1: .* the file is empty"):
        load([base, extras], {})


def test_a_job_of_compose_is_refused_with_the_way_to_write_it() -> None:
    job = "jobs: {dump: {image: x, triggers: {schedule: ['0 * * * *']}}}"
    with pytest.raises(ComposeError, match=r"0.yml:2: .*replicated-job.*swarmd.schedule"):
        read(f"services: {{web: {{image: x}}}}\n{job}")


def test_a_service_keeps_its_name_although_the_file_drops_that_alias() -> None:
    (note,) = read(service("networks: {default: {use_service_name_alias: false}}")).notes
    assert "use_service_name_alias" in str(note)


def test_the_hosts_namespaces_and_other_runtimes_need_their_grants() -> None:
    found = read(service("pid: host\nipc: host\nruntime: nvidia"))
    with pytest.raises(ComposeError, match=r"runtime: no node allows it.*--allow runtime=nvidia"):
        within_grants(found, lambda: [["privileged"]])
    with pytest.raises(ComposeError, match=r"pid: no node allows it.*--allow privileged"):
        within_grants(found, lambda: [["runtime=nvidia"]])
    assert not within_grants(found, lambda: [["privileged", "runtime=nvidia"]]).notes


@pytest.mark.parametrize(
    "body",
    [
        "post_start: [{user: a}]",
        "pre_stop: [{command: a, working_dir: here}]",
        "pre_start: [{command: a}]",
        "umask: 0",
        "umask: '027'",
        "network_mode: container:a",
        "network_mode: none\nnetworks: [default]",
        "network_mode: service:a",
        "ipc: container:a",
        "volumes_from: ['container:a']",
        "pid: service:a",
        "security_opt: [apparmor=mine]",
        "devices: [a]",
    ],
)
def test_compose_refuses_what_a_task_cannot_have(body: str) -> None:
    with pytest.raises(ComposeError, match=f"0.yml:4: service web: {body.partition(':')[0]}: "):
        composed(service(body))


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ("deploy: {restart_policy: {condition: always}}", "invalid RestartCondition"),
        ("volumes: ['/a:/d', '/b:/d']", "duplicate mount point"),
        ("environment: {A: '{{ .Room }}'}", "expanding env"),
        ("ports: ['80:81']", "port '80' is already in use by service 'shop_a'"),
    ],
)
def test_a_check_refuses_what_a_manager_would(body: str, problem: str) -> None:
    found = stack(service(body, more="") + "  a: {image: x, ports: ['80:80']}")
    with pytest.raises(ComposeError, match=f"one.yml:2: service web: .*{problem}"):
        rehearse(found)


def test_a_check_takes_secrets_and_external_networks_to_exist() -> None:
    more = "secrets: {pw: {file: secret.txt}}\nnetworks: {edge: {external: true}}"
    found = composed(service("secrets: [pw]\nnetworks: [edge]", more=more))
    assert found["shop_web"]["Networks"][0]["Target"] == "edge"


@pytest.mark.parametrize(
    ("long", "short"),
    [
        ("{target: 80, published: 8000-8002}", "8000-8002:80"),
        ("{target: 53, published: 53-54, protocol: udp, host_ip: '::1'}", "[::1]:53-54:53/udp"),
        ("{target: 80, published: '${UNSET-}'}", "80"),
    ],
)
def test_a_long_port_means_what_the_short_one_does(long: str, short: str) -> None:
    ours = read(service(f"ports: [{long}]"))
    theirs = read(service(f"ports: ['{short}']"))
    assert (ours.model, ours.notes) == (theirs.model, theirs.notes)
    assert refusal(service(f"ports: [{long}]")).key == "ports.0.published"  # as Docker's stacks do


@pytest.mark.parametrize("published", ["9-8", "1-70000", "http"])
def test_a_long_port_with_a_bad_range_is_refused(published: str) -> None:
    with pytest.raises(ComposeError, match=f"0.yml:4: .* invalid hostPort: {published}"):
        read(service(f"ports: [{{target: 80, published: {published}}}]"))


def test_only_a_stack_is_told_that_nothing_is_built() -> None:
    text = service("build: .\nplatform: linux/amd64")
    assert read(text).notes == ()
    assert told(text) == ["build", "platform"]
