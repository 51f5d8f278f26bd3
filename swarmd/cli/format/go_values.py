"""Go values for templates.  Each keeps the API's original JSON, which `json` prints."""

from collections.abc import Mapping

from swarmd.lib.gotemplate.values import Struct


class GoList(list[object]):
    """A slice's values."""

    def __init__(self, raw: object, items: list[object]) -> None:
        super().__init__(items)
        #: The API's original JSON.
        self.raw = raw


class GoMap(dict[str, object]):
    """A map's values."""

    def __init__(self, raw: object, items: dict[str, object]) -> None:
        super().__init__(items)
        #: The API's original JSON.
        self.raw = raw


class GoStruct(Struct):
    """A struct's members."""

    def __init__(self, name: str, raw: object, members: Mapping[str, object]) -> None:
        super().__init__(name, members)
        #: The API's original JSON.
        self.raw = raw
