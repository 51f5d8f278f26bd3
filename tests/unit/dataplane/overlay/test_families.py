"""Overlays between nodes whose data paths are IPv4 and IPv6."""

import msgspec
import pytest

from tests.planes import plane
from tests.unit.dataplane.overlay.helpers.plan import is_idle, reconcile, settled


@pytest.mark.parametrize(
    ("paths", "reached"),
    [
        (("192.0.2.1", "2001:db8::2", "192.0.2.3"), "192.0.2.3"),
        (("2001:db8::1", "192.0.2.2", "2001:db8::3"), "2001:db8::3"),
    ],
)
async def test_a_data_path_of_the_other_family_stops_no_network(
    paths: tuple[str, ...], reached: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.unit.dataplane.overlay.node.UNDERLAY", paths[0])
    nodes = tuple(
        msgspec.structs.replace(node, data_path=path)
        for node, path in zip(plane().nodes, paths, strict=True)
    )
    wanted = msgspec.structs.replace(plane(), nodes=nodes)
    node = await settled(wanted)
    assert set(node.forwarding.values()) == {reached}
    assert is_idle(await reconcile(node, wanted))
