"""Counters are found under both versions of cgroups and both of the engine's cgroup drivers."""

import pytest

from swarmd.linux.meters import LinuxMeters
from swarmd.ports import Reading

SCOPE = "system.slice/docker-c0ffee.scope"
V1 = {
    "cpuacct/docker/c0ffee/cpuacct.usage": "7000\n",
    "memory/docker/c0ffee/memory.usage_in_bytes": "500\n",
    "memory/docker/c0ffee/memory.stat": "inactive_file 1\ntotal_inactive_file 200\n",
}
V2_CPU = {f"{SCOPE}/cpu.stat": "usage_usec 7\nuser_usec 5\n"}
V2 = V2_CPU | {
    f"{SCOPE}/memory.current": "500\n",
    f"{SCOPE}/memory.stat": "anon 9\ninactive_file 200\n",
}
USED = Reading(cpu_ns=7000, memory_bytes=300)
CASES = {
    "v1": ("4:memory:/docker/c0ffee\n2:cpu,cpuacct:/docker/c0ffee\n0::/docker/c0ffee\n", V1, USED),
    "v2": (f"0::/{SCOPE}\n", V2, USED),
    "systemd in the container": (f"0::/{SCOPE}/init.scope\n", V2, USED),
    "no memory controller": (f"0::/{SCOPE}\n", V2_CPU, Reading(cpu_ns=7000)),
    "exited": (f"0::/{SCOPE}\n", {}, None),
    "the pid was reused": ("0::/\n", {"cpu.stat": "usage_usec 7\n"}, None),
}


@pytest.mark.parametrize(("membership", "files", "expected"), CASES.values(), ids=CASES)
def test_a_container_is_read_from_its_cgroup(tmp_path, membership, files, expected):
    tree = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/9/cgroup": membership, **tree}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert LinuxMeters(tmp_path).containers({"c0ffee": 9}).get("c0ffee") == expected
