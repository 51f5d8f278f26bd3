"""Limits on a template's work, so that no template can block the event loop."""

from dataclasses import dataclass

from swarmd.lib.gotemplate.errors import CallError

#: How deep blocks, parentheses and templates may be nested, in the source and when executed.
#: Each level takes some of Python's stack.
MAX_DEPTH = 100


@dataclass(frozen=True)
class Limits:
    """What one execution may use up.

    Attributes:
        steps: the number of actions and values evaluated and of texts written.  It also limits
            the number of tokens in the source.
        characters: the number of characters that functions read or return, or that are written.
    """

    steps: int = 1_000_000
    characters: int = 100_000_000


class Budget:
    """What is left of the limits."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._steps = limits.steps
        self._characters = limits.characters

    @property
    def is_exceeded(self) -> bool:
        """Whether more was used than a limit allows."""
        return self._steps < 0 or self._characters < 0

    def step(self, count: int = 1) -> None:
        """Count steps.  Raises CallError if that exceeds the limit."""
        self._steps -= count
        if self._steps < 0:
            raise CallError(
                f"the template takes more than {self._limits.steps} steps: make it shorter"
            )

    def spend(self, characters: int) -> None:
        """Count these characters.  Raises CallError if that exceeds the limit."""
        self._characters -= characters
        if self._characters < 0:
            limit = self._limits.characters
            problem = f"the template handles more than {limit} characters: make it shorter"
            raise CallError(problem)
