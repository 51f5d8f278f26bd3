"""Errors in a compose file, with file, line, service and key."""

from swarmd.errors import InvalidArgumentError


class ComposeError(InvalidArgumentError):
    """A compose file cannot be deployed as it is.

    Attributes:
        problem: the message without its file and line, in Docker's words where Docker has them.
        file: the name under which the file was given.
        line: counted from 1.
        service: the service's short name, or empty if the problem belongs to no service.
        key: the dotted key, relative to the service if there is one.  Empty means the whole file.
    """

    def __init__(
        self, problem: str, *, file: str, line: int, service: str = "", key: str = ""
    ) -> None:
        super().__init__(f"{file}:{line}: {problem}")
        self.problem = problem
        self.file = file
        self.line = line
        self.service = service
        self.key = key


class NotYetError(ComposeError):
    """The file is valid, but uses a feature that this version does not support (see `notyet`).

    Attributes:
        kind: names the unsupported feature.
    """

    def __init__(self, error: ComposeError, kind: str) -> None:
        super().__init__(
            error.problem, file=error.file, line=error.line, service=error.service, key=error.key
        )
        self.kind = kind
