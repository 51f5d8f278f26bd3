"""The helpers of `test_traefik` that other tests use too."""

HOST = "Host(`a.test`)"


def labels(*lines: str, rule: str = HOST) -> dict[str, str]:
    """`r.` stands for the router r, `p.` for the router p, `s.` for its service, `m.` for m."""
    short = {
        "r": "http.routers.r",
        "p": "http.routers.p",
        "s": "http.services.s.loadBalancer",
        "m": "http.middlewares.m",
    }
    found = {}
    for line in ("enable=true", f"r.rule={rule}", "r.tls=true", "s.server.port=80", *lines):
        key, _, value = line.partition("=")
        first, dot, rest = key.partition(".")
        found[f"traefik.{short.get(first, first)}{dot}{rest}"] = value
    return found
