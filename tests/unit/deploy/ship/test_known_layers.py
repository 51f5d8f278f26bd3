"""When the manager is asked for its layers again."""

import pytest

from swarmd.client.http import Client
from swarmd.deploy.ship import known_layers
from tests.unit.cli.canned import Answer, serving


@pytest.mark.parametrize(("max_age_s", "counts"), [(600, [1, 0, 1]), (-1, [0, 1, 1])])
def test_an_answer_serves_until_it_is_old_or_layers_are_sent(
    tmp_path, monkeypatch, max_age_s, counts
):
    monkeypatch.setattr(known_layers, "_MAX_AGE_S", max_age_s)
    answers = [Answer({"Chains": ["old"]}), Answer({"Chains": ["new"]})]
    with serving(tmp_path, {"GET /swarmd/stacks/shop/layers": answers}) as daemon:
        known = known_layers.KnownLayers(Client(daemon.host), "shop")
        assert [known.count([layer]) for layer in ("old", "new", "new")] == counts
