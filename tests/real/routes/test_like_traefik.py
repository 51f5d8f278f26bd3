"""Traefik is the judge: the same labels, requests and misbehaving tasks go through both proxies.

What the tasks received, how often, and what the client got must be equal.  A case that differs names
its row in the manual, and states swarmd's result.
"""

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.model.spec import ServiceMode, ServiceSpec, TaskSpec
from swarmd.model.traefik.middlewares import merged
from swarmd.model.traefik.routers import traefik_labels
from swarmd.ports.proxy import ProxyRoute, ProxyTable
from swarmd.routes.traefik import translated
from tests.real.routes import loopback
from tests.real.routes.loopback import AUTH_PORT, BUILDS, PORT, ROOT, TLS_PORT, VERSIONS, curl
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

BALANCER = "127.0.0.2"
CDN = "198.51.100.1"
BODY_LIMIT = 100_000
#: Each guards the path of its name.
MIDDLEWARES = {
    "secure": {"redirectScheme.scheme": "https", "redirectScheme.permanent": "true"},
    "www": {
        "redirectRegex.regex": r"^https?://(?:www\.)?(.+)",
        "redirectRegex.replacement": "https://www.${1}",
    },
    "upgrade": {
        "redirectRegex.regex": "^http://(.*)",
        "redirectRegex.replacement": "https://$1",
        "redirectRegex.permanent": "true",
    },
    "strip": {"stripPrefix.prefixes": "/strip"},
    "small": {"buffering.maxRequestBodyBytes": str(BODY_LIMIT)},
    "near": {"ipAllowList.sourceRange": "192.0.2.7"},
    "gzip": {"compress.encodings": "gzip"},
    "rate": {"rateLimit.average": "1", "rateLimit.period": "1h", "rateLimit.burst": "3"},
    "auth": {
        "forwardAuth.address": f"http://localhost:{AUTH_PORT}/verify?rd=https://sso.test/%23",
        "forwardAuth.authResponseHeaders": "Remote-User,Remote-Groups,Authorization",
    },
    "headers": {
        "headers.stsSeconds": "600",
        "headers.stsIncludeSubdomains": "true",
        "headers.stsPreload": "true",
        "headers.frameDeny": "true",
        "headers.contentTypeNosniff": "true",
        "headers.browserXssFilter": "true",
        "headers.referrerPolicy": "same-origin",
        "headers.contentSecurityPolicy": "default-src 'self'; img-src *",
        "headers.customRequestHeaders.X-Forwarded-Proto": "https",
        "headers.customRequestHeaders.Accept": "",
        "headers.customRequestHeaders.X-Text": "%[src] '$HOME' # a",
        "headers.customResponseHeaders.Server": "",
        "headers.customResponseHeaders.X-Text": r"""100% %[src] "$HOME" \x41 \' # if { a }""",
    },
}
#: The scheme and the port of the tasks, by path.
TARGETS = dict.fromkeys(("", *MIDDLEWARES), ("http", PORT))
TARGETS |= {"tls": ("https", TLS_PORT), "deaf": ("http", 9)}
STREAM = ("-XPOST", "-T-", "-HExpect:")
FROM_BALANCER = ("--interface", BALANCER)
FORGED = tuple(f"-HX-Forwarded-{header}" for header in ("Host: b.test", "Port: 81", "Proto: http"))
#: A client that is still sending may see the connection end before it reads the refusal.
ASK_FIRST = ("-HExpect: 100-continue", "--expect100-timeout", "30")
GZIP = ("--compressed", "-HAccept-Encoding: gzip")
TASK_ANSWERS = (
    *("error", "no-content", "chunks", "hints", "http-1.0", "large-cookies", "many-cookies"),
    *("huge-cookies", "drop", "reset", "garbage", "half-head", "half-body", "two-lengths"),
)
VERDICTS = ("ann", "hints", "login", "forbidden", "long-refusal", "error", "garbage", "half-head")
#: The arguments of `curl`.  A number is the size of its input.
CASES = {
    "GET": ("/a?b=c&d=%20",),
    "plain HTTP": ("http://a.test/", "--http1.1"),
    "upgrade to h2c": ("http://a.test/", "--http1.1", "-HConnection: upgrade", "-HUpgrade: h2c"),
    "HEAD": ("/", "-I", "-o/dev/null"),
    "DELETE": ("/", "-XDELETE"),
    "PROPFIND": ("/", "-XPROPFIND", "-dx"),
    "upload": ("/", "--data-binary", "@-", 2_000_000),
    "streamed upload": ("/", *STREAM, 2_000_000),
    "escapes": ("/a%2Fb%23c;d",),
    "two slashes": ("/a//b",),
    "dots": ("/a/../b",),
    "long URL": ("/?" + "x" * 30_000,),
    "large headers": ("/", *(f"-HX-{n}: {'x' * 4000}" for n in range(8))),
    "large cookie": ("/", f"-HCookie: a={'x' * 32_000}"),
    "port in Host": ("/", "-HHost: a.test:8443"),
    "no server name": ("https://127.0.0.1/", "-HHost: a.test"),
    "unknown host": ("https://b.test/",),
    "forged headers": ("/", *FORGED, "-HX-Forwarded-For: 192.0.2.7", "-HX-Real-IP: 192.0.2.7"),
    "balancer": ("/", *FROM_BALANCER, *FORGED),
    "chain": ("/", *FROM_BALANCER, f"-HX-Forwarded-For: 203.0.113.1, 192.0.2.7, {CDN}"),
    "not allowed": ("/near", "-HX-Forwarded-For: 192.0.2.7"),
    "redirect of POST": ("http://a.test/secure?a=%20", "-HHost: a.test:80", "-dx"),
    "redirect of GET": ("http://a.test/secure",),
    "GET to www": ("/www/a?b=%20",),
    "plain POST to www": ("http://a.test/www", "-dx"),
    "regex to HTTPS": ("http://a.test/upgrade?a", "-dx"),
    "regex that does not match": ("/upgrade",),
    "stripped path": ("/strip/a?b",),
    "empty POST": ("/small", "-XPOST"),
    "body at the limit": ("/small", "--data-binary", "@-", BODY_LIMIT),
    "body over the limit": ("/small", *ASK_FIRST, "--data-binary", "@-", BODY_LIMIT + 1),
    "stream at the limit": ("/small", *STREAM, BODY_LIMIT),
    "stream over the limit": ("/small", *STREAM, BODY_LIMIT + 1),
    "response headers": ("/headers",),
    "response headers beside large ones": ("/headers", "-HAnswer: large-cookies"),
    "no HSTS without TLS": ("http://a.test/headers", "--http1.1"),
    "gzip": ("/gzip", *GZIP, "-HAnswer: page"),
    "gzip of POST": ("/gzip", *GZIP, "-HAnswer: page", "-dx"),
    "gzip not accepted": ("/gzip", "-HAnswer: page"),
    "gzip of events": ("/gzip", *GZIP, "-HAnswer: events"),
    "TLS to the task": ("/tls", "-dx"),
    "TLS to a task that drops": ("/tls", "-dx", "-HAnswer: drop"),
    "nothing listens": ("/deaf",),
    "over the rate": ("/rate?[1-5]",),
    "auth of POST": ("/auth/a?b", "-HVerdict: ann", "-HCookie: a=1", "-dx"),
    "wrong auth path": ("/auth", "-HVerdict: not-found"),
    "auth without a named header": ("/auth", "-HVerdict: ann", "-HAuthorization: own"),
    # Over HTTP/2, curl may miss a refusal that overtakes its body, also Traefik's.
    "refused POST": ("/auth", "-HVerdict: login", "-dx", "--http1.1"),
    "refused POST without a body": ("/auth", "-HVerdict: login", "-XPOST"),
    "forged identity": ("/auth", "-HVerdict: ann", "-HRemote-User: x", "-HRemote-Groups: x"),
    **{f"auth: {name}": ("/auth", f"-HVerdict: {name}") for name in VERDICTS},
    **{f"task: {name}": ("/", "-dx", f"-HAnswer: {name}") for name in TASK_ANSWERS},
}
#: By the row in the manual, then by the case: what swarmd does instead.
DIFFERENCES = {
    "`//` in a path": {"two slashes": {"task": [("GET /a//b", 0)]}},
    "`..` in a path": {"dots": {"status": 400, "task": None}},
    "a chain of proxies": {
        "chain": {"task x-forwarded-for": "192.0.2.7", "task x-real-ip": "192.0.2.7"}
    },
    "a trusted proxy's `X-Forwarded-Host` and `-Port`": {
        "balancer": {"task x-forwarded-host": "a.test", "task x-forwarded-port": "80"}
    },
    "`Upgrade: h2c`": {"upgrade to h2c": {"task upgrade": None}},
    "redirects": {"redirect of GET": {"status": 308}, "GET to www": {"status": 307}},
    "an answer whose headers exceed `--max-header-size`, about 32 KiB by default": {
        "task: huge-cookies": {"status": 502}
    },
    "compression": {"gzip of events": {"client content-encoding": None, "client vary": None}},
    "no task takes the connection": {"nothing listens": {"status": 503}},
    "a task's answer is invalid": {
        f"task: {name}": {"status": 502} for name in ("garbage", "half-head", "two-lengths")
    },
    "the auth service fails": {
        f"auth: {name}": {"status": 503} for name in ("error", "garbage", "half-head")
    },
    "it answers 404 or 405": {"wrong auth path": {"status": 503}},
    "its refusal has over 24 KiB": {
        "auth: long-refusal": {
            "body": b"The auth service has refused the request, and its page is too long to show.\n"
        }
    },
    "a client's identity headers": {
        "forged identity": {"auth remote-user": None, "auth remote-groups": None}
    },
}
#: Each proxy frames a message in its own way.  The manual names the others.
IGNORED_HEADERS = {"content-length", "transfer-encoding", "connection", "expect"}
IGNORED_HEADERS |= {"date", "x-forwarded-server", "accept-encoding"}


def observe(case: tuple, version: str, received: list[loopback.Received]) -> dict[str, object]:
    url, *options = case
    upload = b"x" * options.pop() if options and isinstance(options[-1], int) else b""
    received.clear()
    answer = curl(url, version, *options, upload=upload)
    facts = {"status": answer.status}
    headers = {"client": answer.headers}
    if "answered-by" in answer.headers:
        facts["body"] = answer.body
    else:  # the proxies word their own pages differently
        headers["client"] = {"location": answer.headers.get("location")}
    is_over_limit = url == "/small" and len(upload) > BODY_LIMIT
    if is_over_limit and version == "--http2" and not (answer.status or received):
        facts["status"] = 413  # curl may notice that its upload is stopped before it reads why
    for request in received:
        role = "auth" if request.port == AUTH_PORT else "task"
        facts.setdefault(role, []).append((request.line, request.body_bytes))
        headers[role] = request.headers
    for role, values in headers.items():
        facts |= {f"{role} {name}": values[name] for name in values.keys() - IGNORED_HEADERS}
    return facts


def observe_all(proxy: contextlib.AbstractContextManager, version: str) -> dict[str, dict]:
    with loopback.enter_empty_network(), loopback.run_tasks() as received, proxy:
        return {name: observe(case, version, received) for name, case in CASES.items()}


def build_labels() -> dict[str, str]:
    """Those of routers and middlewares, without `traefik.http.`."""
    labels = {}
    for path in TARGETS:
        for entry_point in ("web", "websecure"):
            router = f"routers.{entry_point}-{path}"
            labels[f"{router}.rule"] = f"Host(`a.test`) && PathPrefix(`/{path}`)"
            labels[f"{router}.entryPoints"] = entry_point
            labels[f"{router}.service"] = f"to-{path}"
            if path in MIDDLEWARES:
                labels[f"{router}.middlewares"] = path
    for name, options in MIDDLEWARES.items():
        labels |= {f"middlewares.{name}.{key}": value for key, value in options.items()}
    return labels


def run_swarmd_proxy(build: str) -> contextlib.AbstractContextManager:
    labels = {f"traefik.http.{key}": value for key, value in build_labels().items()}
    for path, (scheme, port) in TARGETS.items():
        server = f"traefik.http.services.to-{path}.loadBalancer.server"
        labels |= {f"{server}.scheme": scheme, f"{server}.port": str(port)}
    labels["traefik.enable"] = "true"
    spec = ServiceSpec(
        name="a", labels=labels, task_template=TaskSpec(force_update=0), mode=ServiceMode()
    )
    common = ProxyRoute(service_id="a", host="", port=0)
    routes = [replace(common, host="sso.test", port=AUTH_PORT, is_auth_server=True)]
    for route, _, problem in translated(spec, common, merged([traefik_labels(spec).middlewares])):
        assert not problem
        auth = route.forward_auth and replace(route.forward_auth, route=routes[0].key)
        routes.append(replace(route, forward_auth=auth, identity_headers=auth and auth.headers))
    default = loopback.issue("default.invalid")
    table = ProxyTable(routes=tuple(routes), trusted=(BALANCER, CDN), default_certificate=default)
    return loopback.run_haproxy(table, {"a": {"127.0.0.1": None}}, build)


@contextlib.contextmanager
def run_traefik(file: Path) -> Iterator[None]:
    """Without an engine it reads no labels, so it gets them as a file."""
    program = ROOT / ".traefik/bin/traefik"
    assert program.exists(), "Traefik is missing: run `make .traefik/bin/traefik`"
    transport = {"insecureSkipVerify": True, "serverName": "a.test"}
    http = {"services": {}, "serversTransports": {"tasks": transport}}
    for path, (scheme, port) in TARGETS.items():
        balancer = {
            "servers": [{"url": f"{scheme}://127.0.0.1:{port}"}],
            "serversTransport": "tasks",
        }
        http["services"][f"to-{path}"] = {"loadBalancer": balancer}
    for label, value in build_labels().items():
        *parents, key = label.split(".")
        section = http
        for parent in parents:
            section = section.setdefault(parent, {})
        section[key] = value.split(",") if "," in value else value
    file.write_text(json.dumps({"http": http}))
    argv = [program, "--global.checkNewVersion=false", f"--providers.file.filename={file}"]
    for name, port in (("web", 80), ("websecure", 443)):
        argv.append(f"--entryPoints.{name}.address=:{port}")
        argv.append(f"--entryPoints.{name}.forwardedHeaders.trustedIPs={BALANCER},{CDN}")
    with subprocess.Popen([*argv, "--entryPoints.websecure.http.tls=true"], env={}) as process:
        try:
            deadline = time.perf_counter() + stretch(60)
            while curl("/").status != 200:
                assert time.perf_counter() < deadline
                time.sleep(0.2)
            yield
        finally:
            process.kill()


@pytest.fixture(scope="module", params=VERSIONS)
def judge(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory):
    file = tmp_path_factory.mktemp("traefik") / "routes.yml"
    return request.param, observe_all(run_traefik(file), request.param)


def find_difference(ours: dict, theirs: dict) -> dict[str, object]:
    """Our facts that differ.  If only one proxy has answered itself, its headers are left out."""
    keys = {key for key in ours | theirs if ours.get(key) != theirs.get(key)}
    if "status" in keys and ("body" in ours) != ("body" in theirs):
        keys &= {"status", "task", "auth"}
    return {key: ours.get(key) for key in keys}


@pytest.mark.parametrize("build", BUILDS)
def test_routes_do_what_traefik_does(judge: tuple[str, dict], build: str):
    version, theirs = judge
    ours = observe_all(run_swarmd_proxy(build), version)
    found = {name: find_difference(ours[name], theirs[name]) for name in CASES}
    expected = {name: facts for cases in DIFFERENCES.values() for name, facts in cases.items()}
    assert {name: facts for name, facts in found.items() if facts} == expected


def test_the_manual_lists_each_difference():
    manual = (ROOT / "docs/reference/routes.md").read_text()
    assert [row for row in DIFFERENCES if f"\n| {row} |" not in manual] == []
