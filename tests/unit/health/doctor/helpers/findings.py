"""The helpers of `test_findings` that other tests use too."""

import msgspec

from swarmd.health.doctor.facts import (
    Answered,
    Examined,
    HostFacts,
    Reach,
)
from swarmd.ports import EngineInfo

ENGINE = EngineInfo(
    id="e",
    hostname="h",
    os="linux",
    architecture="amd64",
    nano_cpus=1,
    memory_bytes=1,
    engine_version="28.5.2+dfsg4",
    api_version="1.51",
    min_api_version="1.24",
)
WELL = HostFacts(engine=ENGINE)


def node(name: str, *reaches: Reach, ahead_s: float = 0.0, **facts: object) -> Answered:
    examined = Examined(host=msgspec.structs.replace(WELL, **facts), reaches=reaches)
    return Answered(node_id=name, hostname=name, examined=examined, ahead_s=ahead_s)
