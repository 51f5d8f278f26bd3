"""The helpers of `test_payloads` that other tests use too."""

from swarmd.model.ids import ConfigID, SecretID
from swarmd.model.payload import Config, PayloadSpec, Secret

KEY = b"a secret's own key, of 32 bytes."


def secret(identity: str, name: str = "pw", revision: int = 1) -> Secret:
    return Secret(
        id=SecretID(identity),
        spec=PayloadSpec(name=name, labels={}),
        revision=revision,
        sealed=b"sealed",
        key=KEY,
    )


def config(identity: str, name: str = "site", revision: int = 1) -> Config:
    return Config(
        id=ConfigID(identity),
        spec=PayloadSpec(name=name, labels={}),
        revision=revision,
        data=b"data",
    )
