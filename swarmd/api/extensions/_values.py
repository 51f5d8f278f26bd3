"""Decides whether a response shows the values that `explain.hiding` hides."""

from collections.abc import Iterable

from msgspec.structs import replace

from swarmd.api.message import Request
from swarmd.errors import NotPermittedError
from swarmd.explain.differences import Difference
from swarmd.explain.hiding import hide_values


def shows_values(request: Request) -> bool:
    """Whether the query asks for values.  Raises NotPermittedError if the caller may not see them."""
    if not request.flag("values"):
        return False
    if not request.rights.sees_specs:
        raise NotPermittedError(
            "the values of variables need the role operate: ask for it, or leave out --show-values"
        )
    return True


def hide_unasked(request: Request, differences: Iterable[Difference]) -> list[Difference]:
    """Return the differences as the response to this request shows them."""
    if shows_values(request):
        return list(differences)
    return [
        replace(difference, fields=hide_values(difference.kind, difference.fields))
        for difference in differences
    ]
