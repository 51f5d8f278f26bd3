"""What is added to and dropped from a container's capabilities."""

import pytest

from swarmd.model.containers.capabilities import effective_capabilities


@pytest.mark.parametrize(
    ("add", "drop", "result"),
    [
        ([" kill", "CAP_CHOWN"], ["chown", "mknod"], (["CAP_CHOWN", "CAP_KILL"], ["CAP_MKNOD"])),
        (["kill"], ["all", "chown"], (["CAP_KILL"], ["ALL"])),
        (["RESET", ""], ["reset"], ([], [])),
    ],
)
def test_names_are_normalised(add: list[str], drop: list[str], result: object) -> None:
    assert effective_capabilities(add, drop) == result
