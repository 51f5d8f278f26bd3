"""One limit on the work of a whole load, over all its files.

Aliases, `include`, `extends`, variables and port ranges can each multiply a file's content.  So
each is charged for what it produces, before it produces it.
"""

from collections.abc import Mapping

#: A step is one value, line, variable or port.
MAX_STEPS = 300_000
#: How deep `include` and `extends` may be nested.
MAX_CHAIN = 50
#: What reading another Compose file or YAML document costs, apart from its content.
DOCUMENT_STEPS = 200
_CHARACTERS_PER_STEP = 64
TOO_LARGE = (
    f"the stack expands to more than {MAX_STEPS} values: split it, or use fewer aliases, includes, "
    "variables or ports"
)


class Budget:
    """The steps that a load may still take."""

    def __init__(self) -> None:
        self.left = MAX_STEPS

    def take(self, steps: int) -> bool:
        """Charge these steps, and return whether the load is still within its limit."""
        self.left -= steps
        return self.left >= 0


def text_steps(text: str) -> int:
    """Return the cost of one string."""
    return 1 + len(text) // _CHARACTERS_PER_STEP


def file_steps(text: str) -> int:
    """Return the cost of a file that is read line by line."""
    return text_steps(text) + text.count("\n")


def value_steps(value: object) -> int:
    """Return the cost of a value, including all that it contains."""
    if isinstance(value, Mapping):
        # A key costs only for its length, since its value is already charged one step.
        return 1 + sum(text_steps(key) - 1 + value_steps(item) for key, item in value.items())
    if isinstance(value, list):
        return 1 + sum(map(value_steps, value))
    return text_steps(value) if isinstance(value, str) else 1
