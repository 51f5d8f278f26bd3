"""What is wrong with a template, in the words of Go's text/template."""


class TemplateError(ValueError):
    """A template that cannot be parsed or executed.

    Attributes:
        place: the template's name and the line; for an error in the execution, also the column.
        without_data: the whole message, with nothing from the data but only from the source.
    """

    def __init__(self, place: str, problem: str, without_data: str = "") -> None:
        super().__init__(f"template: {place}: {problem}")
        self.place = place
        self.without_data = f"template: {place}: {without_data or problem}"


class CallError(ValueError):
    """Why a function of a template has no result, or a value cannot be used.

    Attributes:
        without_data: the same message, with "…" for what came from the template's data.
    """

    def __init__(self, problem: str, data: str = "", rest: str = "") -> None:
        """The message is `problem`, `data` and `rest`, concatenated."""
        super().__init__(problem + data + rest)
        self.without_data = problem + ("…" if data else "") + rest

    def of(self, function: str) -> CallError:
        """Return this error, prefixed with the name of the function that raised it."""
        prefixed = CallError(f"error calling {function}: {self}")
        prefixed.without_data = f"error calling {function}: {self.without_data}"
        return prefixed
