"""A Docker swarm of fifteen services on three hosts with systemd, and a client that writes to it.

Each request passes Traefik and the shop, which writes its row to two PostgreSQL servers and a file.
The tests' kernel may lack IPVS, so under Docker only host ports and task addresses lead anywhere.
"""

import contextlib
import http.client
import itertools
import json
import shlex
import threading
import time

from tests.real.booted import FailedError
from tests.real.debian_hosts import COMMAND_TIMEOUT_S, Site, boot_site
from tests.real.packages import newest
from tests.real.stacks.helpers.traefik import ENTRYPOINT, TRAEFIK_IMAGE, pack_traefik
from tools.images import bases, oci
from tools.lab.busybox import busybox_tar
from tools.lab.linux import CLONE_NEWNET, setns

#: Every byte, and no line's end at its end.
BINARY_SECRET = bytes(range(256)) * 3
PASSWORD = "only-docker-knows-it"
HAND_BACK = ("swarm", "hand-back", "--yes")
_POSTGRES = "postgres:17-alpine"
_EDGE = f"""
version: "3.8"
services:
  traefik:
    image: {TRAEFIK_IMAGE}
    command:
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=1
      - --providers.swarm.network=public
      - --entrypoints.web.address=:80
      - --entrypoints.web.transport.lifecycle.gracetimeout=1s
    ports: [{{target: 80, published: 80, mode: host}}]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [public]
    deploy:
      endpoint_mode: dnsrr
      placement: {{constraints: [node.role == manager, node.labels.edge == yes]}}
networks:
  public: {{external: true}}
"""
_SERVE = "mkdir -p /tmp/cgi-bin; cp /add /tmp/cgi-bin; exec httpd -f -h /tmp"
_SHOP = f"""
version: "3.8"
x-database: &database
  image: {_POSTGRES}
  environment: {{POSTGRES_PASSWORD: secret}}
  networks: [back]
  deploy: {{endpoint_mode: dnsrr}}
services:
  web:
    image: {_POSTGRES}
    init: true
    entrypoint: [sh, -c, "{_SERVE}"]
    configs: [{{source: add-row, target: /add, mode: 0755}}]
    secrets: [password, binary]
    networks: [public, back]
    volumes: [{{type: tmpfs, target: /var/lib/postgresql/data}}]
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      labels:
        - traefik.enable=true
        - traefik.http.routers.shop.rule=PathPrefix(`/`)
        - traefik.http.services.shop.loadbalancer.server.port=80
  db:
    <<: *database
    volumes: ["data:/var/lib/postgresql/data"]
  archive: *database
  notes:
    image: busybox
    init: true
    command: [sh, -c, "{_SERVE}"]
    configs: [{{source: add-note, target: /add, mode: 0755}}]
    networks: [back]
    volumes: [/data]
    deploy:
      endpoint_mode: dnsrr
      update_config: {{order: start-first}}
  shards:
    image: busybox
    init: true
    command:
      - sh
      - -ec
      - nc db 5432 </dev/null; [ -e /data/slot ] || echo $$SLOT $$HOSTNAME >/data/slot; exec sleep 1d
    networks: [back]
    environment: {{SLOT: "{{{{.Task.Slot}}}}"}}
    volumes: [/data]
    deploy: {{replicas: 3}}
  agent:
    image: busybox
    init: true
    command: [sh, -c, "[ -e /data/slot ] || hostname >/data/slot; exec sleep 1d"]
    volumes: [/data]
    deploy: {{mode: global}}
  migrate:
    image: busybox
    command: [sh, -c, "echo migrate >>/log/runs"]
    volumes: ["/var/log:/log"]
    deploy:
      restart_policy: {{condition: none}}
configs:
  add-row: {{file: ./add-row}}
  add-note: {{file: ./add-note}}
secrets:
  password: {{external: true}}
  binary: {{external: true}}
networks:
  public: {{external: true}}
  back: {{attachable: true}}
volumes:
  data:
"""
_ADD_ROW = """#!/bin/sh
export PGPASSWORD=secret PGCONNECT_TIMEOUT=2
for server in db archive; do
  psql -qh $server -U postgres -c "CREATE TABLE IF NOT EXISTS rows (n int); INSERT INTO rows VALUES ($QUERY_STRING)" >/dev/null 2>&1 || exit
done
[ "$(timeout 2 wget -qO- http://notes/cgi-bin/add?$QUERY_STRING)" = ok ] && printf 'Content-Type: text/plain\\r\\n\\r\\nok'
"""
_ADD_NOTE = """#!/bin/sh
echo $QUERY_STRING >>/data/rows && printf 'Content-Type: text/plain\\r\\n\\r\\nok'
"""
_OBJECTS = f"""
docker node update --label-add edge=yes h1
docker node update --label-add zone=b h2
docker network create --driver overlay --subnet 10.90.0.0/20 --label owner=ops public
docker network create --driver overlay --internal unused
docker network create --driver macvlan --scope swarm --config-from lan-config lan
printf {PASSWORD} | docker secret create --label rotated=2026 password -
echo unused | docker secret create spare -
printf 'for {{{{.Service.Name}}}}' | docker secret create --template-driver golang greeting -
printf 'on {{{{.Node.Hostname}}}}' | docker config create --template-driver golang place -
create() {{ name=$1; shift; docker service create --detach --no-resolve-image --init --name $name "$@"; }}
create plain --publish 80 --secret greeting --config place --reserve-memory 8M busybox httpd -f
create job --mode replicated-job --mount type=bind,source=/var/log,target=/log busybox sh -c 'echo job >>/log/runs'
create pinned --network lan --constraint node.id==$(docker node inspect --format {{{{.ID}}}} h3) busybox sleep 1d
create on-host --network host busybox sleep 1d
create idle --replicas 0 --mount type=volume,source=idle,target=/data busybox sleep 1d
create spread --replicas 3 --placement-pref spread=node.labels.zone --network public busybox sleep 1d
create slow --stop-grace-period 30s --restart-condition on-failure --mount type=volume,target=/data busybox sh -c '[ -e /data/slot ] || hostname >/data/slot; exec sleep 1d'
docker service update --detach --no-resolve-image --label-add release=2 pinned
docker swarm update --task-history-limit 3 --dispatcher-heartbeat 4s
"""
_DEPENDENT_UNIT = "[Unit]\nRequires=docker.service\n[Service]\nExecStart=sleep 1d\n"
_KILL = """after=$1 step=$2; shift 2; read -r key; : >output
echo "$key" | "$@" >output 2>&1 &
until sed -n "/^$after/,\\$p" output | grep -qF "$step"; do
  kill -0 $! || { cat output; exit 1; }
  sleep 0.02
done
sleep 0.3; kill -KILL $!; cat output
"""


class Client:
    """Writes five rows a second through Traefik, from the laptop."""

    def __init__(self, site: Site) -> None:
        self._network = site.laptop.network
        self._address = site.hosts[0].address
        #: row → when it was confirmed
        self.confirmed: dict[str, float] = {}
        self.is_done = threading.Event()

    def run(self) -> None:
        setns(self._network, CLONE_NEWNET)
        for row in map(str, itertools.count()):
            if self.is_done.wait(0.2):
                return
            connection = http.client.HTTPConnection(self._address, timeout=2)
            with (
                contextlib.closing(connection),
                contextlib.suppress(OSError, http.client.HTTPException),
            ):
                connection.request("GET", f"/cgi-bin/add?{row}")
                if connection.getresponse().read() == b"ok":
                    self.confirmed[row] = time.perf_counter()

    def measure_outage(self, since: float) -> float:
        times = [since, *(at for at in list(self.confirmed.values()) if at > since)]
        return max(b - a for a, b in itertools.pairwise([*times, time.perf_counter()]))


class DockerSwarm:
    """h1 is a manager.  The `docker` command there sees whichever swarm the hosts are in."""

    def __init__(self, site: Site, package: str) -> None:
        self.site = site
        self.manager = site.hosts[0]
        self.client = Client(site)
        self.unlock_key = ""
        self.take_over = ("node", "add", "--take-over", "--package", package, *site.logins)

    def docker(self, *args: str) -> str:
        return self.manager.run("docker", *args)

    def form(self, managers: int) -> None:
        """With autolock.  The images are on all hosts, and in no registry."""
        given = self.site.given
        (given / "postgres.tar").write_bytes(oci.archive(bases.postgres(), _POSTGRES))
        pack_traefik(given)

        def prepare(host) -> None:
            host.apt("install", "docker.io")
            host.run("docker", "import", "-", "busybox:latest", data=busybox_tar())
            host.run("docker", "load", "--input", "/given/postgres.tar")

        self.site.on_each(prepare)
        self.docker("import", ENTRYPOINT, "/given/traefik.tar", TRAEFIK_IMAGE)
        self.docker("swarm", "init", "--autolock", "--advertise-addr", self.manager.address)
        self.unlock_key = self.docker("swarm", "unlock-key", "--quiet").strip()
        for number, host in enumerate(self.site.hosts[1:], 2):
            role = "manager" if number <= managers else "worker"
            token = self.docker("swarm", "join-token", "--quiet", role).strip()
            host.run("docker", "swarm", "join", "--token", token, self.manager.address)

    def fill(self) -> None:
        files = {"edge.yml": _EDGE, "shop.yml": _SHOP, "add-row": _ADD_ROW, "add-note": _ADD_NOTE}
        for name, text in files.items():
            self.manager.write(f"/srv/{name}", text)
        self.manager.run("docker", "secret", "create", "binary", "-", data=BINARY_SECRET)
        config = (
            "docker network create --config-only --subnet 10.91.0.0/24 -o parent=host0 lan-config"
        )
        self.site.on_each(lambda host: host.run(*config.split()))
        self.manager.run("sh", "-ec", _OBJECTS)
        for stack in ("edge", "shop"):
            self.deploy(stack)
        self.site.hosts[1].run(
            "docker", "run", "--detach", "--init", "--name=loner", "busybox", "sleep", "1d"
        )
        self.manager.write("/etc/systemd/system/dependent.service", _DEPENDENT_UNIT)
        self.manager.run("systemctl", "start", "dependent.service")
        self.manager.eventually("both jobs have run", lambda: len(self.list_runs()) == 2)
        has_written = ("sh", "-c", "cat /data/slot 2>/dev/null; true")

        def count_shards() -> int:
            with contextlib.suppress(FailedError):  # one has exited meanwhile
                return sum(map(bool, self.run_in_tasks("shop_shards", *has_written).values()))
            return 0

        self.manager.eventually("the shards have found the database", lambda: count_shards() == 3)

    def deploy(self, stack: str) -> str:
        """The user's own file, unedited."""
        return self.docker(
            "stack", "deploy", "--resolve-image=never", "-c", f"/srv/{stack}.yml", stack
        )

    def replace_tasks(self, *services: str) -> None:
        """Returns when the new tasks run."""
        updates = "".join(f"docker service update --quiet --force {name} &\n" for name in services)
        self.manager.run("sh", "-c", f"{updates}wait", timeout_s=COMMAND_TIMEOUT_S)

    def list_runs(self) -> list[str]:
        """A word for each time that the job or the migration has run."""
        read = ("sh", "-c", "cat /var/log/runs 2>/dev/null; true")
        return sorted(word for host in self.site.hosts for word in host.run(*read).split())

    def build_command(self, *args: str) -> tuple[str, ...]:
        """What runs swarmd as `ops` on the laptop."""
        return ("runuser", "--login", "ops", "--command", f"exec {shlex.join(('swarmd', *args))}")

    def swarmd(self, *args: str, key: str | None = None, status: int = 0) -> str:
        """The output of a command that gets the unlock key on its standard input."""
        data = f"{self.unlock_key if key is None else key}\n".encode()
        command = self.build_command(*args)
        actual, output = self.site.laptop.tried(*command, data=data, timeout_s=COMMAND_TIMEOUT_S)
        print(f"$ swarmd {shlex.join(args)}\n{output}")  # noqa: T201 - for a failure
        assert actual == status, output
        return output

    def kill_at(self, step: str, *args: str, after: str = "") -> None:
        """Kill such a command soon after it has printed `step`, below the line with `after`."""
        command = shlex.join(("sh", "-c", _KILL, "sh", after, step, "swarmd", *args))
        as_user = ("runuser", "--login", "ops", "--command", command)
        data = f"{self.unlock_key}\n".encode()
        output = self.site.laptop.run(*as_user, data=data, timeout_s=COMMAND_TIMEOUT_S)
        print(f"$ swarmd {shlex.join(args)}\n{output}(killed)")  # noqa: T201 - for a failure

    def is_swarmd(self) -> bool:
        return "swarmd" in self.docker("version")

    def await_rows(self) -> None:
        self.manager.eventually(
            "rows are confirmed",
            lambda: self.client.measure_outage(time.perf_counter() - 3) < 1.5,
            180,
        )

    def measure(self, *args: str) -> float:
        """The longest time without a confirmed row, during such a command."""
        self.await_rows()
        began = time.perf_counter()
        self.swarmd(*args)
        self.await_rows()
        return self.client.measure_outage(began)

    def run_in_tasks(self, service: str, *command: str) -> dict[str, str]:
        """By host and slot, the output of a command in each task of the service."""
        outputs = {}
        for host in self.site.hosts:
            own = f"--filter=label=com.docker.swarm.service.name={service}"
            for name in host.run("docker", "ps", own, "--format={{.Names}}").split():
                outputs[f"{host.name} {name.split('.')[1]}"] = host.run(
                    "docker", "exec", name, *command
                )
        return outputs

    def list_lost_rows(self) -> dict[str, set[str]]:
        """By service, the confirmed rows that it lacks."""
        confirmed = set(self.client.confirmed)
        select = ("psql", "-U", "postgres", "-Atc", "SELECT n FROM rows")
        reads = {"shop_db": select, "shop_archive": select, "shop_notes": ("cat", "/data/rows")}
        lost = {}
        for service, command in reads.items():
            (rows,) = self.run_in_tasks(service, *command).values()
            if missing := confirmed - set(rows.split()):
                lost[service] = missing
        return lost

    def read_slots(self) -> dict[str, dict[str, str]]:
        """What the first task of each slot has written to its anonymous volume, by host and slot."""
        services = ("shop_shards", "shop_agent", "slow")
        return {service: self.run_in_tasks(service, "cat", "/data/slot") for service in services}

    def inspect(self) -> dict[str, dict]:
        """What `docker inspect` shows of each object of the swarm, by kind and name."""
        objects = {"swarm": json.loads(self.docker("info", "--format={{json .Swarm.Cluster}}"))}
        for kind in ("node", "service", "secret", "config", "network"):
            scope = ("--no-trunc", "--filter=scope=swarm") if kind == "network" else ()
            ids = self.docker(kind, "ls", "--quiet", *scope).split()
            for item in json.loads(self.docker(kind, "inspect", *ids)):
                name = (
                    item.get("Name") or item["Spec"].get("Name") or item["Description"]["Hostname"]
                )
                objects[f"{kind} {name}"] = item
        return objects


@contextlib.contextmanager
def run_docker_swarm(folder, suite: str, managers: int):
    """A Docker swarm whose client has begun to write."""
    # The package starts its daemon once, which refuses to run beside Docker's swarm.
    with boot_site(folder, suite, expected="swarmd.service") as site:
        swarm = DockerSwarm(site, site.install_command(newest()))
        swarm.form(managers)
        swarm.fill()
        writer = threading.Thread(target=swarm.client.run)
        writer.start()
        try:
            swarm.await_rows()
            yield swarm
        finally:
            swarm.client.is_done.set()
            writer.join()
