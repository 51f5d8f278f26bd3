"""One task and its image: when it is pulled, and what runs when it cannot be."""

import msgspec
import pytest

from swarmd.agent.actions import (
    AwaitNetworks,
    Create,
    Created,
    Done,
    Inspected,
    Lost,
    NetworksReady,
    Pulled,
    Refused,
    Start,
)
from swarmd.agent.local import Image
from swarmd.model.task import TaskState
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.agent.life import PULL, Life, created_life, local, ready_life
from tests.unit.agent.scene import IMAGE, container, spec

NEEDED = msgspec.structs.replace(PULL, is_needed=True)
NO_IMAGE = Refused(status=404, message="No such image: busybox:latest")


def test_a_pull_carries_the_credentials_and_its_repr_hides_them() -> None:
    life = ready_life(registry_auth="c2VjcmV0")
    pull = life.meets(NO_IMAGE)
    assert pull == msgspec.structs.replace(NEEDED, registry_auth="c2VjcmV0")
    assert "c2VjcmV0" not in repr(pull)


def test_a_task_without_its_credentials_waits_for_a_manager_unless_the_image_is_here() -> None:
    """The node was restarted while no manager answers."""
    life = ready_life(registry_auth=None)
    assert life.meets(NO_IMAGE) is None
    assert life.local.state is TaskState.PREPARING
    life = ready_life(registry_auth=None)
    assert isinstance(life.meets(Created(container_id="c1")), Start)


def test_a_failed_pull_reads_as_in_docker_and_then_says_why() -> None:
    life = Life(local(image=Image.UNASKED))
    assert isinstance(life.meets(Pulled(error="pull access denied for busybox")), AwaitNetworks)
    life.meets(NetworksReady(networks=TaskNetworks()))
    assert life.meets(NO_IMAGE) is None
    assert life.messages[-1] == (
        "rejected: preparing "
        "(No such image: busybox:latest (not pulled: pull access denied for busybox))"
    )


def test_an_unfinished_pull_is_reported_while_it_is_retried() -> None:
    life = Life(local(image=Image.UNASKED))
    life.meets(Lost(message="image not pulled within 3600 s"))
    assert life.messages[-1] == "preparing: image not pulled within 3600 s"


def test_a_local_image_is_used_when_its_registry_refuses() -> None:
    life = Life(local(image=Image.UNASKED))
    life.meets(Pulled(error="toomanyrequests"))
    life.meets(NetworksReady(networks=TaskNetworks()))
    assert isinstance(life.meets(Created(container_id="c1")), Start)


def test_a_registry_that_is_silent_is_waited_for_only_if_there_is_no_image() -> None:
    life = Life(local(image=Image.UNASKED))
    life.meets(Pulled(is_late=True))
    assert isinstance(life.meets(NetworksReady(networks=TaskNetworks())), Create)
    assert life.meets(NO_IMAGE) == NEEDED
    assert isinstance(life.meets(Pulled()), Create)


@pytest.mark.parametrize(
    "image", ["busybox@sha256:" + "0" * 64, "busybox:1@sha256:" + "0" * 64, "sha256:" + "0" * 64]
)
def test_an_image_that_cannot_change_is_pulled_only_if_it_is_missing(image: str) -> None:
    life = Life(local(image=Image.UNASKED, spec=spec(image=image)))
    assert isinstance(life.step.action, AwaitNetworks)
    life.meets(NetworksReady(networks=TaskNetworks()))
    assert life.meets(NO_IMAGE) == msgspec.structs.replace(NEEDED, image=image, is_pinned=True)


DIGEST = "sha256:" + "a" * 64
FOUND = f"{IMAGE}@{DIGEST}"


def test_the_digest_from_the_first_node_applies_to_the_others() -> None:
    """The tag has moved since; all replicas run the same code."""
    life = Life(local(image=Image.UNASKED, digest=DIGEST))
    create = life.meets(NetworksReady(networks=TaskNetworks()))
    assert isinstance(create, Create)
    assert create.image == FOUND
    # By the name: what that stands for is up to date here, too.
    assert life.meets(NO_IMAGE) == PULL
    assert life.meets(Pulled(digest=DIGEST)) == create


def test_the_original_digest_is_pulled_after_its_tag_has_moved() -> None:
    life = Life(local(image=Image.UNASKED, digest=DIGEST))
    create = life.meets(NetworksReady(networks=TaskNetworks()))
    life.meets(NO_IMAGE)
    pull = msgspec.structs.replace(PULL, image=FOUND)
    assert life.meets(Pulled(digest="sha256:" + "b" * 64)) == pull
    assert life.meets(Pulled()) == create


def test_a_digest_that_the_registry_lacks_falls_back_to_the_tag() -> None:
    life = Life(local(image=Image.UNASKED, digest=DIGEST))
    life.meets(NetworksReady(networks=TaskNetworks()))
    life.meets(NO_IMAGE)
    life.meets(Pulled(digest="sha256:" + "b" * 64))
    create = life.meets(Pulled(error="manifest unknown"))
    assert isinstance(create, Create)
    assert create.image == IMAGE
    life.meets(Created(container_id="c1"))
    life.meets(Done())
    life.meets(Inspected(container=container()))
    assert life.messages[-1].startswith("running: started (")
    assert "image of the tag" in life.messages[-1]
    assert "sha256:aaaaaaaaaaaa is not available" in life.messages[-1]


def test_a_manually_loaded_image_runs_without_a_registry() -> None:
    life = Life(local(image=Image.UNASKED, digest=DIGEST))
    life.meets(NetworksReady(networks=TaskNetworks()))
    life.meets(NO_IMAGE)
    create = life.meets(Pulled(is_late=True))
    assert isinstance(create, Create)
    assert create.image == IMAGE


def test_an_image_for_another_platform_is_pulled_again() -> None:
    """As an engine with containerd's store says it."""
    text = "image with reference busybox was found but does not provide the specified platform"
    assert ready_life().meets(Refused(status=404, message=text)) == NEEDED


def test_an_image_that_is_removed_with_the_container_is_pulled_again() -> None:
    """`docker system prune --all` on a timer."""
    life = created_life()
    life.meets(Refused(status=404, message="No such container: c1"))
    life.meets(Inspected(container=None))
    assert life.meets(NO_IMAGE) == NEEDED


def test_without_credentials_an_image_of_a_known_digest_is_waited_for() -> None:
    life = Life(local(image=Image.UNASKED, digest=DIGEST, registry_auth=None))
    life.meets(NetworksReady(networks=TaskNetworks()))
    assert life.meets(NO_IMAGE) is None
