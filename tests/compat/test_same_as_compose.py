"""`swarmd up` reads a project as `docker compose config` does.  It needs no engine.

Compose prints the project merged, substituted and in long syntax.  That text must give the same
requests as the files that it came from.
"""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from swarmd import compose
from swarmd.compose.format.schema import SERVICE_KEYS
from swarmd.deploy.project import Asked, find
from tests.real.single_engine import ENGINE_BIN

#: key → its value in a file, and in the override
KEYS = {
    "annotations": ("{a: b}", "[c=d]"),
    "attach": ("true", "false"),
    "blkio_config": ("{weight: 300}", "{weight: 400}"),
    "build": ("{context: ., args: {A: b}}", "{args: [C=d]}"),
    "cap_add": ("[KILL, CHOWN]", "[KILL, NET_ADMIN]"),
    "cap_drop": ("[MKNOD]", "[]"),
    "cgroup": ("host", "private"),
    "cgroup_parent": ("a", "b"),
    "command": ("[a, b]", r"""'a #b "c\"d" e\ f '''' $$? $? $1 ${UNSET:-$2y$nope} 2>x'"""),
    "configs": ("[conf, {source: conf, target: /b}]", "[{source: other, target: /b, mode: 0400}]"),
    "container_name": ("one", "${COMPOSE_PROJECT_NAME}-two"),
    "cpu_count": ("1", "2"),
    "cpu_percent": ("10", "20"),
    "cpu_period": ("50000", "20000"),
    "cpu_quota": ("50000", "0"),
    "cpu_rt_period": ("100", "200"),
    "cpu_rt_runtime": ("100", "200"),
    "cpu_shares": ("512", "'256'"),
    "cpus": ("1", "0.5"),
    "cpuset": ("'0'", "0-1"),
    "credential_spec": ("{file: a}", "{file: b}"),
    "depends_on": ("[image, tty]", "{tty: {condition: service_completed_successfully}}"),
    "deploy": ("{replicas: 2, labels: [a=b, c=d]}", "{replicas: 0, labels: {a: ''}}"),
    "develop": ("{watch: []}", "{watch: []}"),
    "device_cgroup_rules": ("['c 1:3 mr']", "['a 7:* rmw']"),
    "devices": ("['/dev/a:/dev/x:r']", "['/dev/b:/dev/x:rw', '/dev/c:/dev/c:rwm']"),
    "dns": ("10.0.0.1", "[10.0.0.2, 10.0.0.1]"),
    "dns_opt": ("[a]", "[b]"),
    "dns_search": ("[a]", "b"),
    "domainname": ("a", "b"),
    "entrypoint": ("a && b", "''"),
    "env_file": ("a.env\n    environment: {KEPT: own}", "[b.env, {path: c.env, required: false}]"),
    "environment": ("{A: a, B: b, C: 1, SET: x, T: true}", "[A=, B, SET=, DOT, 'U=${DOT:+y}']"),
    "expose": ("[80]", "['81']"),
    "extends": ("{service: read_only}", "{service: tty}"),
    "external_links": ("[a]", "[b]"),
    "extra_hosts": ("{a: [10.0.0.1, 10.0.0.2]}", "['b=[::1]', 'c:10.0.0.3']"),
    "gpus": ("[{count: 1}]", "[{count: 1}]"),
    "group_add": ("[1]", "[mail]"),
    "healthcheck": ("{test: a, retries: 2, interval: 90s}", "{test: [CMD, b], timeout: 1s}"),
    "hostname": ("a", "''"),
    "image": ("a", "b:${TAG:-1}"),
    "init": ("true", "false"),
    "ipc": ("private", "shareable"),
    "isolation": ("process", "default"),
    "label_file": ("a.env", "[]\n    labels: {KEPT: own}"),
    "labels": ("[a=b, c]", "{a: '', d: 1}"),
    "links": ("[image]", "['user:who']"),
    "logging": ("{driver: local, options: {a: b}}", "{driver: json-file, options: {c: d}}"),
    "mac_address": ("02:00:00:00:00:01", "02:00:00:00:00:02"),
    "mem_limit": ("1g", "64m"),
    "mem_reservation": ("1g", "67108864"),
    "mem_swappiness": ("1", "2"),
    "memswap_limit": ("1g", "2g"),
    "network_mode": ("host", "service:user"),
    "networks": ("{back: {aliases: [a]}}", "{back: {aliases: [b]}, default: }"),
    "oom_kill_disable": ("false", "true"),
    "oom_score_adj": ("5", "0"),
    "pid": ("host", "service:tty"),
    "pids_limit": ("5", "-1"),
    "platform": ("linux/arm64", "linux/amd64"),
    "ports": ("['80:80', '127.0.0.1:53:53/UDP', 90-91:90-91]", "['80:80', {target: 82}, '83']"),
    "post_start": (
        "[{command: a}, {command: [b, c d], user: '7', privileged: true, working_dir: /w}]",
        "[{command: a}, {command: \"e 'f g'\", environment: [A=1, SET, ABSENT], privileged: false}]",
    ),
    "pre_stop": ("[{command: a, environment: {B: 2, C: '', SET: }}]", "[]"),
    "privileged": ("true", "false"),
    "profiles": ("[debug]", "[on]"),
    "pull_policy": ("always", "missing"),
    "pull_refresh_after": ("1h", "2h"),
    "read_only": ("true", "false"),
    "restart": ("always", "'no'"),
    "runtime": ("a", "b"),
    "scale": ("2", "3"),
    "secrets": ("[{source: pw, target: /a}]", "[{source: pw, target: /b, uid: '7'}]"),
    "security_opt": ("['no-new-privileges:true']", "[seccomp=unconfined]"),
    "shm_size": ("1g", "256m"),
    "stdin_open": ("true", "false"),
    "stop_grace_period": ("1s", "90s"),
    "stop_signal": ("SIGINT", "SIGKILL"),
    "storage_opt": ("{size: 1G}", "{size: 2G}"),
    "sysctls": ("[a=1]", "{b: 2}"),
    "tmpfs": ("/run", "['/tmp:size=1m,mode=700']"),
    "tty": ("false", "true"),
    "ulimits": ("{nofile: {soft: 1, hard: 2}, core: 5}", "{nofile: {soft: 3, hard: 4}}"),
    "user": ("root", "'7:7'"),
    "userns_mode": ("host", "host"),
    "uts": ("host", "host"),
    "volumes": ("['/old:/d', './a:/a:ro', /anonymous]", "['data:/d', '~/b:/b', '../c:/c:z']"),
    "volumes_from": ("[volumes]", "['user:ro']"),
    "working_dir": ("/a", "/b"),
}
#: Compose takes these, and a task cannot have them.
REFUSED = {
    "models": "[m]\nmodels: {m: {model: a}}",
    "provider": "{type: a}",
    "use_api_socket": "true",
}
TOPS = (
    """
name: Not ${DOT}.this
version: "3.0"
volumes: {data: {name: kept}}
networks: {back: {internal: true, labels: [a=b]}}
configs: {conf: {content: $DOT}, other: {file: a.env}}
secrets: {pw: {environment: DOT}}
""",
    """
name: My ${DOT}.Shop
volumes: {data: {labels: {a: b}, external: false}}
networks: {back: {internal: false, labels: [c=d]}}
""",
)
FILES = {
    ".env": "DOT=dot # comment\nSET=file\nTAG=${SET}2\nCOMPOSE_PROFILES=on\n",
    "a.env": "KEPT=file\nQ=\"a\\qb\\n\\\\ \\$x\"\nS='it\\'s $DOT'\nH=a#b #c\nexport E: 1\n",
    "b.env": "KEPT=later\nR=$H-${DOT}-$KEPT-$2y$nope\nSET\nABSENT\nM=#x\n",
}
OWN = {"SET": "shell", "HOME": "/home/me"}


def printed(variables: Mapping[str, str], *flags: str) -> str:
    command = [ENGINE_BIN / "docker-compose", *flags, "config", "--format", "json"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def requests(asked: Asked) -> dict[str, Any]:
    project = find(asked, OWN, lambda _: None)
    loaded = project.load(["on"])[0]
    specs = compose.specs(loaded, project.name, read_data=lambda path, _: Path(path).read_bytes())
    return {
        **specs.services,
        "others": (project.name, specs.networks, specs.secrets.specs, specs.configs.specs),
    }


def without_creation(value: Any) -> Any:
    """Compose spells out that a bind's directory is made.  `up` decides that later."""
    if isinstance(value, dict):
        kept = {key: without_creation(item) for key, item in value.items()}
        kept.pop("CreateMountpoint", None)
        return {key: item for key, item in kept.items() if item or key != "BindOptions"}
    return list(map(without_creation, value)) if isinstance(value, list) else value


def test_every_key_is_compared() -> None:
    assert SERVICE_KEYS.keys() - KEYS.keys() - REFUSED.keys() == {
        "cgroupns_mode",
        "pre_start",
        "umask",
        "volume_driver",
    }


def test_every_key_means_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text)
    for index, name in enumerate(("compose.yaml", "compose.override.yaml")):
        services = (
            f"  {key}:\n" + "    image: a\n" * (key != "image") + f"    {key}: {values[index]}\n"
            for key, values in KEYS.items()
        )
        Path(name).write_text(f"{TOPS[index]}services:\n{''.join(services)}")
    Path("printed.json").write_text(printed(OWN))
    ours = requests(Asked())
    theirs = requests(Asked(files=["printed.json"]))
    assert len(ours) == len(KEYS) + 1
    different = {
        name: (ours[name], theirs[name])
        for name in ours
        if without_creation(ours[name]) != without_creation(theirs[name])
    }
    assert different == {}


@pytest.mark.parametrize("key", REFUSED)
def test_what_a_task_cannot_have_is_refused(key: str, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(f"services:\n  a:\n    image: a\n    {key}: {REFUSED[key]}\n")
    assert key in json.loads(printed({}, "-f", str(file)))["services"]["a"]
    with pytest.raises(compose.ComposeError, match=f":4: service a: {key}: "):
        requests(Asked(files=[str(file)]))


@pytest.mark.parametrize(
    ("files", "variables", "asked"),
    [
        ("../compose.yml ../compose.override.yml ../.env", {}, Asked()),
        ("docker-compose.yaml docker-compose.yml compose.override.yaml", {}, Asked()),
        ("compose.yaml compose.yml compose.override.yaml compose.override.yml", {}, Asked()),
        ("compose.yaml compose.override.yaml", {}, Asked(files=["compose.yaml"], name="p")),
        ("a/x.yml y.yml .env a/.env", {"COMPOSE_FILE": "a/x.yml:y.yml"}, Asked()),
        ("a/x.yml .env a/.env", {"COMPOSE_PROJECT_NAME": "q"}, Asked(files=["a/x.yml"])),
        ("compose.yaml .env a.env b.env", {}, Asked(env_files=["a.env", "b.env"])),
        ("a/compose.yaml a/.env .env", {}, Asked(directory="a")),
    ],
)
def test_the_same_files_variables_and_name_are_found(
    files: str,
    variables: dict[str, str],
    asked: Asked,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (tmp_path / "My_Top/In.ner/a").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "My_Top/In.ner")
    for name in files.split():
        service = f"services: {{a: {{image: a, labels: {{'{name}': '${{FROM-}}'}}}}}}"
        Path(name).write_text(f"FROM={name}" if name.endswith(".env") else service)
    flags = [
        *(f"--file={name}" for name in asked.files),
        *(f"--env-file={name}" for name in asked.env_files),
        *(f"--project-name={name}" for name in filter(None, [asked.name])),
        *(f"--project-directory={name}" for name in filter(None, [asked.directory])),
    ]
    theirs = json.loads(printed(variables, *flags))
    project = find(asked, variables, pytest.fail)
    assert project.name == theirs["name"]
    assert project.load()[0].model["services"]["a"]["labels"] == theirs["services"]["a"]["labels"]
