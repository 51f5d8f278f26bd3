"""What becomes of a task's inherited volume when its image has other `VOLUME` paths."""

import pytest

from swarmd.errors import PreconditionError
from swarmd.model.spec import ContainerSpec, Mount
from swarmd.model.storage.written import select_inherited
from swarmd.model.task import WrittenMount
from tests.unit.dispatcher.cluster import spec

ALONE = WrittenMount(target="/db/data", volume="a" * 64)
NESTED = WrittenMount(target="/db/data", volume="a" * 64, other_targets=("/db",))
BESIDE = WrittenMount(target="/db/data", volume="a" * 64, other_targets=("/files",))


def make_spec(*mounts):
    return spec(container_spec=ContainerSpec(image="app", mounts=mounts))


ANONYMOUS = Mount(type="volume", target="/db/data")
NAMED = Mount(type="volume", source="new", target="/db")
#: the inherited volume, the spec's mounts, the image's paths, and whether the volume stays mounted
CASES = {
    "the image has the same path": (ALONE, [], ["/db/data", "/new"], True),
    "the spec asks for the path": (ALONE, [ANONYMOUS], ["/new"], True),
    "the VOLUME is now the mount around it": (NESTED, [NAMED], ["/db"], True),
    "the image has no VOLUME any more": (ALONE, [], [], False),
    "the other VOLUME is not new": (BESIDE, [], ["/files"], False),
    "the spec mounts a volume at the new path": (ALONE, [NAMED], ["/db"], False),
    "the new VOLUME is for temporary files": (ALONE, [], ["/tmp"], False),
}


@pytest.mark.parametrize(("volume", "mounts", "declared", "is_kept"), CASES.values(), ids=CASES)
def test_a_volume_stays_mounted_where_the_task_has_a_place_for_it(
    volume, mounts, declared, is_kept
):
    kept = select_inherited(make_spec(*mounts), declared, [volume], deleted=())
    assert kept == ((volume,) if is_kept else ())


def test_a_moved_volume_is_refused_until_a_user_has_deleted_it():
    with pytest.raises(PreconditionError, match=f"{ALONE.volume} at /db/data, .* VOLUME at /db "):
        select_inherited(make_spec(), ["/new", "/db"], [ALONE], deleted=())
    assert select_inherited(make_spec(), ["/db"], [ALONE], deleted=[ALONE]) == ()
