"""Holds one service while the keys that Docker's stack command ignores are translated.

A file is read either as a stack, like `docker stack deploy` does, or in *Compose's dialect*, like
`docker compose` does.  Docker deploys a stack no matter what most of these keys contain.  So in a
stack, a value that cannot be translated is left out with a note to the user.  In Compose's dialect,
such a value is an error.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from swarmd.compose import model
from swarmd.compose.errors import ComposeError
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import NO_OPTIONS, with_label


@dataclass(frozen=True, slots=True)
class Translation:
    """A service that is changed in place, and the record of what became of its keys."""

    name: str
    service: model.Service
    #: Returns the place in the files of a path below the service.
    locate: Callable[..., Place]
    #: What each translated key became, for `stack check`.
    moved: dict[str, str] = field(default_factory=dict)

    def at(self, key: str) -> Place:
        """Return the place where a dotted key of the service was written."""
        return self.locate(*key.split("."))

    def written(self, key: str) -> Json:
        """Return the unchecked value of a dotted key, or None if the key is absent."""
        value: object = self.service
        for part in key.split("."):
            value = value.get(part) if isinstance(value, dict) else None
        return value  # type: ignore[return-value]  # the model is made of JSON

    def leave_out(self, key: str, why: str) -> None:
        """Note that the key, or a part of it, has no effect."""
        self.at(key).note(Severity.UNSUPPORTED, why)

    @contextmanager
    def leniently(self, key: str) -> Iterator[Place]:
        """Turn an error in the key's value into a note, except in Compose's dialect."""
        try:
            yield self.at(key)
        except ComposeError as error:
            if self.at(key).is_compose:
                raise
            self.leave_out(key, error.problem)
        except InvalidArgumentError as error:
            if self.at(key).is_compose:
                raise self.at(key).refusal(str(error)) from error
            self.leave_out(key, str(error))

    def set_options(self, key: str, labels: model.Labels) -> None:
        """Translate the key to container labels.  Raises InvalidArgumentError for a bad value."""
        labels = {label: text for label, text in labels.items() if text}
        for label, text in labels.items():
            with_label(NO_OPTIONS, label, text)  # called only to validate the value
        self.service.setdefault("options", {})[key] = labels
        self.moved[key] = ", ".join(f"labels.{label}" for label in labels)

    def add_alias(self, alias: str) -> None:
        """Make the service answer to another name in all its networks."""
        networks = self.service.get("networks") or {"default": None}
        self.service["networks"] = networks
        for name, written in networks.items():
            network = written or {}
            networks[name] = network
            network["aliases"] = list(dict.fromkeys([*network.get("aliases", []), alias]))
