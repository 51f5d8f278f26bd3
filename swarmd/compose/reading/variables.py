"""The client's variables: its own, and those of a `.env` file."""

from collections.abc import Callable, Iterator, Mapping
from functools import cached_property


class Variables(Mapping[str, str]):
    """The client's environment, falling back on a `.env` file that is read on first use.

    A broken `.env` therefore does not affect a stack without variables.
    """

    def __init__(
        self, before: Mapping[str, str], read_file: Callable[[], Mapping[str, str]] = dict
    ) -> None:
        #: The client's own environment, without the variables of any file.
        self.own: Mapping[str, str] = before.own if isinstance(before, Variables) else before
        self._before = before
        self._read_file = read_file

    @cached_property
    def _file_variables(self) -> Mapping[str, str]:
        return self._read_file()

    def __getitem__(self, name: str) -> str:
        return self._before[name] if name in self._before else self._file_variables[name]

    def __iter__(self) -> Iterator[str]:
        return iter({**self._file_variables, **self._before})

    def __len__(self) -> int:
        return len({**self._file_variables, **self._before})
