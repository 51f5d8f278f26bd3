"""Requests per second through a route, and how soon a change among 1,000 routes takes effect.

    python -m benchmarks.routes [--seconds 3] [--rounds 7] [--changes 5] [--services 100]

One host runs two tasks that answer at once, and three proxies before them: swarmd's, an HAProxy that
is configured by hand, and Traefik (`tools/get-traefik .traefik`).  `wrk` takes turns between them,
with 32 kept connections, for GET and for POST.  Ratios are the medians of the rounds' ratios of
swarmd's rate to the other's.

The rules that run a POST only once are measured in HAProxy's CPU time: swarmd's configuration with
them, without them, and with a second hop in their place.

Then there are 1,000 routes: on 10 hosts, and each on a host with a certificate of its own.
"""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from statistics import median

import yaml

from benchmarks.peers import (
    PREFIX,
    Api,
    arguments,
    form,
    hosts,
    median_ratio,
    sleeper,
    swarmd_on,
    until,
)
from swarmd.model.routing.routes import HTTP, ROUTE
from swarmd.ports.proxy import ProxyRoute, ProxyTable
from swarmd.routes.haproxy import config, request_log
from swarmd.routes.haproxy.build import Lua
from tests.real.task_routes import route_to_tasks
from tools.lab.lab import Lab

HOST = f"{PREFIX}1"
SITE = "shop.test"
PORT = 8000
TRAEFIK = Path(__file__).parents[1] / ".traefik/bin/traefik"
#: Of HTTP and HTTPS.
PORTS = {"swarmd": (80, 443), "by hand": (81, 444), "Traefik": (82, 445)}
ROUTES_PER_SERVICE = 10
_METHODS = ("GET", "POST")
#: On a busy machine, a short run may end before the first answer.  It is repeated for this long.
_LONG_RUN_S = 10

_DEFAULTS = """\
defaults
    mode http
    timeout connect 2s
    timeout client 60s
    timeout server 60s
"""
_TASK = f"""\
global
    nbthread 1
{_DEFAULTS}
frontend task
    bind :{PORT}
    http-request return status 200 content-type text/plain lf-string %H
"""
_BY_HAND = """\
frontend routes
    bind :81
    bind :444 ssl crt {pem} alpn h2,http/1.1
    option forwardfor
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
    use_backend web if {{ req.hdr(host) -i {site} }}
backend web
    balance roundrobin
"""
#: HAProxy answers 502 by itself to the first request of a connection, which this makes of each POST.
_HOP_RULE = "    use_backend hop unless { method GET HEAD OPTIONS }\n"
_HOP = """\
backend hop
    option http-server-close
    server inner abns@hop
frontend inner
    bind abns@hop
    option http-server-close
    default_backend {backend}
"""


def web(folder: Path) -> dict[str, object]:
    """The service: this machine's HAProxy as a web server that tells its host name."""
    (folder / "task.cfg").write_text(_TASK)
    trees = ("/usr", "/lib", "/lib64", str(folder))
    container = {
        "Image": "busybox",
        "Command": ["/usr/sbin/haproxy", "-f", str(folder / "task.cfg")],
        "StopSignal": "SIGKILL",
        "Mounts": [{"Type": "bind", "Source": t, "Target": t, "ReadOnly": True} for t in trees],
    }
    return {
        **sleeper("web", 2),
        "Labels": {ROUTE: f"{SITE}:{PORT}", HTTP: "serve"},
        "TaskTemplate": {"ContainerSpec": container},
    }


def answer(lab: Lab, site: str, path: str = "", port: int = 443) -> str:
    """The task that answers; empty if none does."""
    argv = ["curl", "-qfsk", "--noproxy", "*", "-m1", "--connect-to", f"::127.0.0.1:{port}"]
    return lab.run(HOST, [*argv, f"https://{site}{path}"], is_checked=False)


@contextlib.contextmanager
def other_proxies(lab: Lab, folder: Path, tasks: Sequence[str]) -> Iterator[None]:
    """HAProxy and Traefik run meanwhile, with a key of the type that swarmd's CA uses."""
    pem = str(folder / "site.pem")
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    lab.run(HOST, [*request.split(), "-subj", f"/CN={SITE}", "-keyout", pem, "-out", pem])
    servers = "".join(f"    server t{n} {one}:{PORT}\n" for n, one in enumerate(tasks))
    (folder / "hand.cfg").write_text(_DEFAULTS + _BY_HAND.format(pem=pem, site=SITE) + servers)
    router = {"rule": f"Host(`{SITE}`)", "service": "web"}
    urls = [{"url": f"http://{one}:{PORT}"} for one in tasks]
    http = {
        "routers": {"plain": router, "secure": {**router, "tls": {}}},
        "services": {"web": {"loadBalancer": {"servers": urls}}},
    }
    tls = {"certificates": [{"certFile": pem, "keyFile": pem}]}
    (folder / "traefik.yml").write_text(yaml.safe_dump({"http": http, "tls": tls}))
    traefik = [str(TRAEFIK), f"--providers.file.filename={folder}/traefik.yml"]
    traefik += ["--entrypoints.plain.address=:82", "--entrypoints.secure.address=:445"]
    commands = (
        ["/usr/sbin/haproxy", "-f", str(folder / "hand.cfg")],
        [*traefik, "--global.checknewversion=false"],
    )
    processes = [lab.popen(HOST, argv, output=subprocess.DEVNULL) for argv in commands]
    try:
        until(lambda: all(answer(lab, SITE, port=port) for _, port in PORTS.values()))
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def run_wrk(lab: Lab, url: str, seconds: int, *options: str) -> str:
    """Its output, if no request has failed."""
    argv = [
        "wrk",
        "-t1",
        "-c32",
        f"--timeout={_LONG_RUN_S}s",
        f"-d{seconds}s",
        "-H",
        f"Host: {SITE}",
        *options,
        url,
    ]
    said = lab.run(HOST, argv)
    if " 0 requests in" in said and seconds < _LONG_RUN_S:
        return run_wrk(lab, url, _LONG_RUN_S, *options)
    if "Requests/sec" not in said or "Non-2xx" in said or "Socket errors" in said:
        raise SystemExit(f"requests to {url} failed:\n{said}")
    return said


def rate(lab: Lab, url: str, seconds: int, *options: str) -> float:
    """Requests per second."""
    return float(re.findall(r"Requests/sec:\s*([\d.]+)", run_wrk(lab, url, seconds, *options))[0])


def _write_script(folder: Path, method: str) -> Path:
    """It makes `wrk` send small requests of this method."""
    script = folder / f"{method}.lua"
    body = '"order"' if method == "POST" else "nil"
    script.write_text(f'wrk.method, wrk.body = "{method}", {body}')
    return script


def compare(lab: Lab, folder: Path, seconds: int, rounds: int) -> None:
    """Print the rates."""
    lab.run(HOST, ["sh", "-c", f"echo 127.0.0.1 {SITE} >>/etc/hosts"])  # for wrk's SNI
    for method, (at, scheme) in product(_METHODS, enumerate(("http", "https"))):
        script = str(_write_script(folder, method))
        urls = [f"{scheme}://{SITE}:{ports[at]}/" for ports in PORTS.values()]
        runs = [rate(lab, url, seconds, "-s", script) for url in urls * rounds]
        print(f"{method} by {scheme}: {median(runs[::3]):.0f} requests a second")
        for other, name in list(enumerate(PORTS))[1:]:
            print(f"  against {name}: {median_ratio(runs[::3], runs[other::3])}", flush=True)


@contextlib.contextmanager
def run_variant(
    lab: Lab, folder: Path, tasks: Sequence[str], variant: str, port: int
) -> Iterator[None]:
    """An HAProxy with a variant of swarmd's configuration runs meanwhile."""
    route = ProxyRoute(service_id="web", host=SITE, port=PORT)
    table = ProxyTable(routes=(route,))
    servers = {"web": dict.fromkeys(tasks)}
    lua = Lua.FILTERS if variant in ("rules", "unlogged") else Lua.NONE
    files = config.files(table, servers, [port], str(folder), has_ipv6=False, lua=lua)
    text = files[config.CONFIG]
    if variant == "unlogged":
        for rule in (
            *request_log.FRONTEND_RULES,
            *request_log.BACKEND_RULES,
            *request_log.UPLOAD_RULES,
        ):
            if not rule.startswith("."):  # other conditional blocks end with the same line
                text = text.replace(f"    {rule}\n", "")
        text = text.replace("unless { status -m", "if { var(txn.began) -m found } !{ status -m")
    if variant == "hop":
        text = text.replace("    use_backend", f"{_HOP_RULE}    use_backend")
        text += _HOP.format(backend=config.backend_name(route))
    (folder / "empty").mkdir(parents=True)
    for name, content in (files | {config.CONFIG: text}).items():
        (folder / name).write_text(content)
    argv = ["/usr/sbin/haproxy", "-f", str(folder / config.CONFIG)]
    process = lab.popen(HOST, argv, output=subprocess.DEVNULL)
    try:
        curl = ["curl", "-qfs", "--noproxy", "*", "-m9", f"-HHost: {SITE}", f"127.0.0.1:{port}"]
        until(lambda: bool(lab.run(HOST, curl, is_checked=False)))
        yield
    finally:
        process.kill()
        process.wait()


def measure_cpu_us(lab: Lab, port: int, script: Path, seconds: int) -> float:
    """The CPU time that the proxy on this port needs for a request."""
    pid = listener(lab, port).partition("pid=")[2].partition(",")[0]

    def read_cpu_s() -> float:
        user, system = lab.run(HOST, ["cat", f"/proc/{pid}/stat"]).split()[13:15]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    before = read_cpu_s()
    output = run_wrk(lab, f"http://127.0.0.1:{port}/", seconds, "-s", str(script))
    return 1e6 * (read_cpu_s() - before) / int(re.findall(r"(\d+) requests in", output)[0])


def compare_post_rules(
    lab: Lab, folder: Path, tasks: Sequence[str], seconds: int, rounds: int
) -> None:
    """Print what it costs to run a POST only once."""
    ports = {"neither": 83, "rules": 84, "hop": 85}
    with contextlib.ExitStack() as stack:
        for variant, port in ports.items():
            stack.enter_context(run_variant(lab, folder / variant, tasks, variant, port))
        for method in _METHODS:
            script = _write_script(folder, method)
            runs = [
                measure_cpu_us(lab, port, script, seconds) for port in [*ports.values()] * rounds
            ]
            print(f"{method}: {median(runs[::3]):.0f} µs of CPU time without rules or hop")
            for index, variant in list(enumerate(ports))[1:]:
                print(
                    f"  with the {variant}: {median_ratio(runs[index::3], runs[::3])}", flush=True
                )


def update(api: Api, name: str, spec: dict[str, object]) -> None:
    """Write a service's spec."""
    version = api.record("GET", f"/services/{name}")["Version"]
    assert isinstance(version, dict)
    api.ask("POST", f"/services/{name}/update?version={version['Index']}", spec)


def set_routes(api: Api, sites: int, services: int) -> None:
    """Give the idle services their routes."""
    for service in range(services):
        numbers = range(service, services * ROUTES_PER_SERVICE, services)
        routes = " ".join(f"s{number % sites}.test/p{number}:{PORT}" for number in numbers)
        name = f"idle{service}"
        update(api, name, {**sleeper(name, 0), "Labels": {ROUTE: routes}})


def new_route_s(lab: Lab, api: Api, spec: dict[str, object], site: str) -> float:
    """From the write of a route until it answers."""
    began = time.perf_counter()
    update(api, "web", {**spec, "Labels": {ROUTE: f"{SITE}:{PORT} {site}:{PORT}"}})
    until(lambda: bool(answer(lab, site)), poll_s=0.05)
    return time.perf_counter() - began


def listener(lab: Lab, port: int = 443) -> str:
    """The process that has this port."""
    return lab.run(HOST, ["ss", "-Htlnp", f"sport = :{port}"])


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, seconds=3, rounds=7, changes=5, services=100)
    if not (shutil.which("wrk") and TRAEFIK.exists()):
        raise SystemExit("install the package wrk, and run `tools/get-traefik .traefik`")
    with hosts(1) as lab, tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        member = swarmd_on(lab, 1)
        form([member], managers=1)
        api = member.api()
        spec = web(Path(folder))
        api.ask("POST", "/services/create", spec)
        until(lambda: len({answer(lab, SITE) for _ in range(4)} - {""}) == 2)
        tasks = re.findall(r"'Addresses': \['([\d.]+)/", str(api.rows("/tasks")))
        route_to_tasks(lab, HOST, *tasks)
        with other_proxies(lab, Path(folder), tasks):
            compare(lab, Path(folder), options.seconds, options.rounds)
        compare_post_rules(lab, Path(folder), tasks, options.seconds, options.rounds)
        for service in range(options.services):
            api.ask("POST", "/services/create", sleeper(f"idle{service}", 0))
        for sites in sorted({10, options.services * ROUTES_PER_SERVICE}):
            set_routes(api, sites, options.services)
            _, *runs = (
                new_route_s(lab, api, spec, f"new{sites}-{n}.test")
                for n in range(options.changes + 1)
            )
            print(f"{sites} hosts: a new route after {median(runs):.2f} s, at most {max(runs):.2f}")
        time.sleep(1)
        before = listener(lab)
        inspected = api.record("GET", "/services/web")["Spec"]
        assert isinstance(inspected, dict)
        update(api, "web", {**inspected, "Mode": {"Replicated": {"Replicas": 3}}})
        took_s = until(lambda: len({answer(lab, SITE) for _ in range(6)} - {""}) == 3)
        how = "without" if listener(lab) == before else "with"
        print(f"a third task answers {took_s:.2f} s after the scaling, {how} a reload")


if __name__ == "__main__":
    main()
