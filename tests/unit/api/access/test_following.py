"""A token for one stack may follow the tags of that stack."""

from tests.unit.api.access.parts import spec

CREATE = "POST /services/create"
LABELS = {"swarmd.follow-image": "@daily", "swarmd.follow-image-action": "notify"}


async def test_following_needs_no_grant_in_the_own_stack(root):
    await root.of().ok(CREATE, spec(labels=LABELS))
    assert "is not in it" in await root.of().refused(CREATE, spec("bank_web", labels=LABELS))
