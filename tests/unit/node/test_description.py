"""What a node first tells its leader about itself."""

import asyncio

import pytest

from swarmd.dataplane.overlay import wireguard
from swarmd.dataplane.overlay.tunnel import Tunnel
from swarmd.node.node import Node
from tests.unit.daemon.scene import INIT, Scene


def test_a_node_opens_no_session_before_it_knows_its_wireguard_key(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the key in its record, the other nodes would close their tunnels to it."""
    told = []
    facts = Node._facts

    async def slowly(_kernel: object) -> None:
        await asyncio.sleep(2)

    async def use_key(tunnel: Tunnel, _key: str) -> None:
        tunnel.public_key = "key"

    def noting(node: Node) -> object:
        told.append(facts(node).tunnel_key)
        return facts(node)

    async def story() -> None:
        await (await scene.up()).init(INIT)

    monkeypatch.setattr(wireguard, "check_support", slowly)
    monkeypatch.setattr(Tunnel, "_use_key", use_key)
    monkeypatch.setattr(Node, "_facts", noting)
    scene.run(story())
    assert set(told) == {"key"}
