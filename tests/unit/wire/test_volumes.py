"""A volume that a task asks for beside the one that its node has."""

import pytest

from swarmd.model.spec import Driver, Mount, VolumeOptions
from swarmd.ports import Volume
from swarmd.wire.volumes import volume_conflict

SHARE = {"type": "nfs", "device": ":/data", "o": "addr=10.0.0.1,rw"}


def wished(name: str = "", **options: str) -> Mount:
    driver = Driver(name=name, options=options)
    return Mount(source="s_data", target="/d", volume_options=VolumeOptions(driver_config=driver))


def there(driver: str = "local", **options: str) -> Volume:
    return Volume(name="s_data", driver=driver, options=options)


def test_the_sentence_says_which_volume_what_differs_and_what_to_do() -> None:
    said = volume_conflict(wished(o="size=2m"), there(o="size=1m"))
    for words in ("volume s_data", "(o: size)", "former options", "another name", "starts empty"):
        assert words in said


@pytest.mark.parametrize(
    ("mount", "volume", "differs"),
    [
        (wished(**SHARE), there(**SHARE), ""),
        (wished(**SHARE), there(**{**SHARE, "o": "rw,addr=10.0.0.1"}), ""),
        (wished(**SHARE), there(**{**SHARE, "o": "addr=10.0.0.2,rw"}), "(o: addr)"),
        (wished(**SHARE), there(**{**SHARE, "o": "addr=10.0.0.1"}), "(o)"),
        (wished(**SHARE), there(**{**SHARE, "device": ":/old"}), "(device)"),
        (wished(**SHARE), there(), "(device, o: addr, type)"),
        # Whoever names no options takes the volume as it is.
        (wished("local"), there(**SHARE), ""),
        (Mount(source="s_data", target="/d"), there(**SHARE), ""),
        (wished("nfs"), there(), "(driver local, not nfs)"),
        (wished("vieux/sshfs"), there("vieux/sshfs:latest"), ""),
        # A plugin's volume that another node made.
        (wished("vieux/sshfs", sshcmd="a"), there("vieux/sshfs:latest"), ""),
        (wished("vieux/sshfs", sshcmd="a"), there("vieux/sshfs:latest", sshcmd="b"), "(sshcmd)"),
    ],
)
def test_a_volume_fits_or_not(mount: Mount, volume: Volume, differs: str) -> None:
    assert differs in volume_conflict(mount, volume)
    assert bool(differs) == bool(volume_conflict(mount, volume))


def test_values_are_not_told() -> None:
    """Those of a network share have passwords."""
    said = volume_conflict(wished(o="username=a,password=new"), there(o="username=a,password=old"))
    assert "(o: password)" in said
    assert not {"old", "new,"} & set(said.split())
    assert "password=" not in said
