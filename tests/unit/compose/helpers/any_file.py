"""The helpers of `test_any_file` that other tests use too."""

from swarmd.compose.reading.document import Json
from tests.unit.compose.files import FOLDER

#: One of everything, in the long and in the short forms.
FULL: dict[str, Json] = {
    "version": "3.8",
    "x-extra": {"a": [1]},
    "services": {
        "web": {
            "image": "busybox:${TAG:-1}",
            "command": "a 'b c'",
            "entrypoint": ["a"],
            "environment": {"A": 1, "B": None, "C": "$A"},
            "labels": ["a=b"],
            "ports": ["80:80", {"target": 1, "published": 2, "mode": "host", "protocol": "udp"}],
            "volumes": ["data:/d:ro", {"type": "tmpfs", "target": "/t", "tmpfs": {"size": 1}}],
            "networks": {"front": {"aliases": ["x"], "driver_opts": {"a": 1}}, "default": None},
            "healthcheck": {"test": ["CMD", "x"], "interval": "1s", "retries": 3},
            "ulimits": {"nofile": {"soft": 1, "hard": 2}, "nproc": 3},
            "logging": {"driver": "x", "options": {"a": 1}},
            "extra_hosts": ["a:1.1.1.1"],
            "dns": "1.1.1.1",
            "restart": "on-failure:3",
            "stop_grace_period": "1m",
            "depends_on": ["db"],
            "secrets": ["pw", {"source": "key", "target": "k", "uid": "1", "mode": 0o400}],
            "configs": ["site", {"source": "out", "target": "/etc/x"}],
            "credential_spec": {"file": "x"},
            "deploy": {
                "mode": "replicated",
                "replicas": 2,
                "labels": {"a": "b"},
                "update_config": {"parallelism": 1, "delay": "1s", "order": "stop-first"},
                "restart_policy": {"condition": "any", "delay": "1s", "max_attempts": 1},
                "resources": {
                    "limits": {"cpus": "0.5", "memory": "64m"},
                    "reservations": {
                        "generic_resources": [
                            {"discrete_resource_spec": {"kind": "gpu", "value": 1}}
                        ]
                    },
                },
                "placement": {"constraints": ["node.id==b"], "preferences": [{"spread": "x"}]},
            },
        },
        "db": {"image": "db", "deploy": None},
    },
    "networks": {
        "front": {"driver": "overlay", "ipam": {"config": [{"subnet": "10.0.0.0/24"}]}},
        "out": {"external": {"name": "x"}},
    },
    "volumes": {"data": {"driver": "x", "labels": {"a": "b"}}},
    "secrets": {
        "pw": {"file": "secret.txt", "template_driver": "golang"},
        "key": {"file": f"{FOLDER}/secret.txt"},
    },
    "configs": {"site": {"content": "$A b", "labels": {"a": "b"}}, "out": {"external": True}},
}
