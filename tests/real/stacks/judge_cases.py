"""Small projects, and what they show after each step of `test_compose_judge`.

They run side by side as one, so a case costs only its containers, and needs names and ports of its
own.  A case without services observes those of another.
"""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from tests.real.stacks.judge import PROJECT, Runner
from tests.real.swarm import DockerError

PAGE = Path(__file__).parents[3] / "docs/guide/move-in.md"


class Difference(NamedTuple):
    #: the service or file that the plan's warning must name
    subject: str
    #: the steps at which swarmd departs from `Case.expected`
    expected: Mapping[str, object]


class Case(NamedTuple):
    #: in YAML, each on top of `BASE`, whose keys null removes; named volumes need no declaration
    services: str
    observe: Callable[[Runner], object]
    #: step → what is observed from then on
    expected: Mapping[str, object]
    #: step → what the row does before it
    actions: Mapping[str, Callable[[Runner], object]] = {}
    #: of each `up`
    flags: tuple[str, ...] = ()
    difference: Difference | None = None


BASE = {"image": "busybox", "stop_signal": "SIGKILL", "command": "sleep 9999", "restart": "always"}
#: Expected where Compose leaves the result to chance.
UNDEFINED = object()
BUILT_IMAGE = f"127.0.0.1:1/{PROJECT}-store"
SERVE = "echo ok > /tmp/index.html; exec httpd -f -h /tmp"
GET = "timeout 5 wget -qO-"
#: Ends with the status that is written to /exit.
AWAIT_EXIT = "rm -f /exit; mkfifo /exit; read status < /exit; sleep 1; exit $$status"


def shell(service: str, script: str) -> Callable[[Runner], str]:
    return lambda runner: runner.shell(service, script)


def edit(files: Mapping[str, str | None]) -> Callable[[Runner], None]:
    """An action that writes files of the project.  None deletes one."""

    def write(runner: Runner) -> None:
        for name, text in files.items():
            path = runner.folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if text is None:
                path.unlink()
            else:
                path.write_text(f"{text}\n")

    return write


def make_data_directory(runner: Runner) -> None:
    (runner.folder / "data").mkdir()
    os.chown(runner.folder / "data", 1000, 1000)


def make_executable_token(runner: Runner) -> None:
    token = runner.folder / "token"
    token.write_text("token")
    token.chmod(0o755)
    os.chown(token, 1000, 1000)


def can_join_network(runner: Runner) -> bool:
    try:
        runner.swarm.docker(1, "run", "--rm", f"--network={PROJECT}_default", "busybox", "true")
    except DockerError as error:
        if "not manually attachable" not in str(error):
            raise
        return False
    return True


def stop_server(runner: Runner) -> None:
    runner.shell("server", "echo 0 > /exit")
    runner.await_exit("server")


CASES = {
    "a check asks its own service's name and alias": Case(
        f"""
        api:
          command: sh -c '{SERVE}'
          networks: {{default: {{aliases: [the-api]}}}}
          healthcheck: {{test: {GET} api && {GET} the-api, interval: 4s}}
        user: {{depends_on: {{api: {{condition: service_healthy}}}}}}
        """,
        lambda runner: runner.shell("user", f"{GET} api; {GET} {PROJECT}-api-2").split(),
        {"up": ["ok", "ok"]},
        flags=("--scale", "api=2"),
    ),
    "a slow start outlasts its check": Case(
        f"""
        slow:
          command: sh -c 'until [ -e /checked ]; do sleep 1; done; sleep 4; {SERVE}'
          ports: ["8481:80"]
          healthcheck: {{test: touch /checked; {GET} 127.0.0.1, interval: 3s, retries: 1}}
        """,
        lambda runner: runner.fetch(8481),
        {"up": "ok"},
    ),
    "a plain dependency answers at the first try": Case(
        f"""
        db:
          command: sh -c '{SERVE}'
          healthcheck: {{test: "true", interval: 10s}}
        app:
          command: sh -c 'sleep 1; {GET} db > /first; exec sleep 9999'
          depends_on: [db]
        """,
        shell("app", "cat /first"),
        # An engine starts its containers in any order.
        {"up": "ok", "engine restart": UNDEFINED, "up after down": "ok"},
    ),
    "a server listens on its host name": Case(
        f"""
        broker:
          command: sh -c '{SERVE} -p $$(hostname -i | cut -d" " -f1):80'
          ports: ["8482:80"]
          labels: {{swarmd.ready: "http://:80/"}}
          deploy: {{labels: {{swarmd.route: "broker.test:80"}}}}
        peer:
          command: sh -c '{SERVE} -p $$(hostname -i | cut -d" " -f1):80'
          hostname: peer
          ports: ["8483:80"]
        """,
        lambda runner: {
            runner.shell("peer", f"{GET} broker"),
            runner.shell("broker", f"{GET} {PROJECT}-peer-1"),
            runner.fetch(8482),
            runner.fetch(8483),
        },
        {"up": {"ok"}},
    ),
    "up starts a server that has stopped": Case(
        f"""
        server:
          command: sh -c 'echo start >> /data/index.html; httpd -h /data; {AWAIT_EXIT}'
          restart: on-failure
          ports: ["8484:80"]
          volumes: ["server:/data"]
        """,
        lambda runner: runner.fetch(8484).count("start"),
        {"up": 1, "crash": 0, "up again": 2, "engine restart": 3, "up after down": 4},
        {"crash": stop_server},
    ),
    "a client exits until its server is up": Case(
        f"""
        impatient:
          command: sh -c '{GET} slow > /answer && exec sleep 9999'
          depends_on: [slow]
        """,
        shell("impatient", "cat /answer"),
        {"up": "ok"},
    ),
    "a named volume outlives a new container": Case(
        f"""
        store:
          build: store
          image: {BUILT_IMAGE}
          command: sh -c 'echo $$EDITION >> /db/starts; {AWAIT_EXIT}'
          environment: [EDITION]
          volumes: ["store:/db", /anonymous]
        """,
        shell("store", "xargs < /db/starts"),
        {
            "up": "1",
            "crash": "1 1",
            "up again": "1 1 2",
            "engine restart": "1 1 2 2",
            "up after down": "1 1 2 2 2",
        },
        {
            "up": edit({".env": "EDITION=1", "store/Dockerfile": "FROM busybox\nVOLUME /db/data"}),
            "crash": shell("store", "echo 1 > /exit"),
            "edit": edit({".env": "EDITION=2"}),
        },
    ),
    "a folder brings files, takes writes and gets edits": Case(
        """
        editor:
          command: sh -c 'chown -R 977 /conf && exec sleep 9999'
          volumes: ["./conf:/conf:rw"]
        """,
        shell("editor", "cd /conf; echo $(stat -c %u edited) $(grep . *)"),
        {
            "up": "977 edited:1 removed:1 rewritten:1",
            "write": "977 edited:1 made:app removed:1 rewritten:app",
            "up again": "977 added:2 edited:2 made:app rewritten:app",
        },
        {
            "up": edit({"conf/edited": "1", "conf/removed": "1", "conf/rewritten": "1"}),
            "write": shell("editor", "echo app | tee /conf/made /conf/rewritten"),
            "up again": edit({"conf/edited": "2", "conf/removed": None, "conf/added": "2"}),
        },
    ),
    "a data directory keeps its owner": Case(
        """
        owner: {user: "1000", volumes: ["./data:/data", "./jobs:/jobs"]}
        """,
        shell("owner", "find /data -user 1000 | xargs"),
        {"up": "/data", "write": "/data /data/row"},
        {"up": make_data_directory, "write": shell("owner", "touch /data/row")},
    ),
    "a missing folder gets files later": Case(
        "",
        shell("owner", "ls -A /jobs"),
        {"up": "", "up again": "first.py"},
        {"up again": edit({"jobs/first.py": "pass"})},
    ),
    "a volume hides a subfolder": Case(
        """
        node: {volumes: ["./src:/app", /app/node_modules]}
        """,
        shell("node", "find /app -type f"),
        {"up": "/app/main.js"},
        {"up": edit({"src/main.js": "1"} | {f"src/node_modules/{n}": "1" for n in range(101)})},
    ),
    "files outside volumes": Case(
        "",
        shell("store", "ls /tmp"),
        {"up": "", "write": "note", "crash": "note", "up again": ""},
        {"write": shell("store", "touch /tmp/note")},
    ),
    # The differences.  Each has the name of its row in the manual.
    "an anonymous volume or `VOLUME`, after `down`": Case(
        "",
        shell("store", "find /anonymous /db/data -type f | wc -l"),
        {"up": "0", "write": "2", "up after down": "0"},
        {"write": shell("store", "touch /anonymous/row /db/data/row")},
        difference=Difference("store", {"up after down": "2"}),
    ),
    "the image's `VOLUME` in a job, or in several replicas with `start-first` or `swarmd.canary`": Case(
        """
        rolling:
          build: rolling
          image: null
          environment: [EDITION]
          deploy: {replicas: 2, update_config: {order: start-first}}
        """,
        shell("rolling", "ls /cache"),
        {"up": "", "write": "row", "up after down": ""},
        {
            "up": edit({"rolling/Dockerfile": "FROM busybox\nVOLUME /cache"}),
            "write": lambda runner: runner.shell_in_each("rolling", 2, "touch /cache/row"),
        },
        difference=Difference(f"{PROJECT}_rolling", {"up again": ""}),
    ),
    "your edit of a mounted file": Case(
        """
        reader: {volumes: ["./motd:/motd:ro", "./ini:/ini"], secrets: [token]}
        """,
        shell("reader", "cat /motd"),
        {"up": "1", "edit": "2"},
        {"up": edit({"motd": "1"}), "edit": edit({"motd": "2"})},
        difference=Difference("reader", {"edit": "1", "up again": "2"}),
    ),
    "a service's write to a mounted folder": Case(
        "",
        lambda runner: (runner.folder / "conf/made").exists(),
        {"up": False, "write": True},
        difference=Difference("editor", {"write": False}),
    ),
    "an empty or missing folder": Case(
        """
        hider: {volumes: ["./blank:/usr"]}
        """,
        shell("hider", "ls /usr"),
        {"up": ""},
        difference=Difference("blank", {"up": "bin"}),
    ),
    "a small mount without `:ro` or `:rw`": Case(
        "",
        shell("reader", "echo app | tee /ini > /dev/null; cat /ini"),
        {"up": "app"},
        {"up": edit({"ini": "1"})},
        difference=Difference("ini", {"up": "1"}),
    ),
    "the owner and mode of an uploaded file": Case(
        "",
        shell("reader", "stat -c %a /ini"),
        {"up": "664"},
        {"up": lambda runner: (runner.folder / "ini").chmod(0o664)},
        difference=Difference("ini", {"up": "444"}),
    ),
    "the owner and mode of a secret or config": Case(
        "",
        shell("reader", "stat -c %u:%a /run/secrets/token"),
        {"up": "1000:755"},
        {"up": make_executable_token},
        difference=Difference("token", {"up": "0:444"}),
    ),
    "a failed service without `restart`": Case(
        f"""
        worker:
          command: sh -c 'echo start >> /data/index.html; httpd -h /data; {AWAIT_EXIT}'
          restart: null
          ports: ["8485:80"]
          volumes: ["worker:/data"]
        """,
        lambda runner: runner.fetch(8485).count("start"),
        {"up": 1, "crash": 0, "up again": 2, "engine restart": 0, "up after down": 3},
        {"crash": shell("worker", "echo 1 > /exit")},
        difference=Difference("worker", {"crash": 2, "engine restart": 3, "up after down": 4}),
    ),
    "an unhealthy container": Case(
        """
        patient:
          healthcheck: {test: test ! -e /dev/shm/ill, interval: 5s, retries: 1}
        """,
        shell("patient", "ls /dev/shm"),
        {"up": "", "crash": "ill", "engine restart": ""},
        {"crash": shell("patient", "touch /dev/shm/ill")},
        difference=Difference("patient", {"crash": ""}),
    ),
    "a service that has done its work": Case(
        """
        seed: {command: sh -c 'echo run >> /data/seeds', restart: null, volumes: ["queue:/data"]}
        """,
        shell("queue", "wc -l < /data/seeds"),
        {"up": "1", "up again": "2", "up after down": "3"},
        difference=Difference("seed", {"up again": "1", "up after down": "2"}),
    ),
    "edited sources of a `build`": Case(
        """
        cron: {build: cron, image: null, depends_on: [store]}
        """,
        shell("cron", "echo $BUILD"),
        {"up": "1"},
        {
            "up": edit({"cron/Dockerfile": f"FROM {BUILT_IMAGE}\nENV BUILD=1"}),
            "edit": edit({"cron/Dockerfile": f"FROM {BUILT_IMAGE}\nENV BUILD=2"}),
        },
        difference=Difference("cron", {"up again": "2"}),
    ),
    "a published port": Case(
        "",
        lambda runner: runner.fetch(8483, host=2),
        {"up": ""},
        difference=Difference("peer", {"up": "ok"}),
    ),
    "the default host name": Case(
        f"""
        queue:
          command: sh -c 'echo start >> /data/$$(hostname); {AWAIT_EXIT}'
          volumes: ["queue:/data"]
        """,
        shell("queue", "wc -l < /data/$(hostname)"),
        {"up": "1", "crash": "2", "engine restart": "3", "up after down": "1"},
        {"crash": shell("queue", "echo 1 > /exit")},
        difference=Difference("queue", {"up after down": "4"}),
    ),
    "the host name, behind a port or route": Case(
        "",
        shell("peer", "grep -w peer /etc/hosts | cut -f1 | sort -u | wc -l"),
        {"up": "1"},
        difference=Difference("peer", {"up": "2"}),
    ),
    "the labels `com.docker.compose.*`": Case(
        """
        proxy: {volumes: ["/run/docker.sock:/docker.sock:ro"]}
        """,
        lambda runner: runner.read_labels("proxy").get("com.docker.compose.service"),
        {"up": "proxy"},
        difference=Difference("proxy", {"up": None}),
    ),
    "`docker run --network`": Case(
        """
        builder: {volumes: ["/run/docker.sock:/docker.sock"]}
        """,
        can_join_network,
        {"up": True},
        difference=Difference("builder", {"up": False}),
    ),
}


def read_documented_differences() -> dict[str, str]:
    """The name of each row in the manual's table → the words with which the plan warns of it."""
    section = PAGE.read_text().split("## What differs\n")[1]
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| ")]
    return {row[0]: row[-1].strip('"') for row in rows[1:]}
