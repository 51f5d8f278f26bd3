"""Finds the routes and certificates that a node's proxy refuses, so that the others are served."""

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from swarmd.ports.proxy import Proxy, ProxyRoute, ProxyTable, SiteCertificate

TableItem = ProxyRoute | SiteCertificate


async def find_refused(
    proxy: Proxy, items: Sequence[TableItem], get_newest: Callable[[], ProxyTable]
) -> dict[TableItem, str]:
    """Return each refused item with its reason, found by bisection.

    Items that the newest table lacks are skipped.
    """
    newest = get_newest()
    remaining = {*newest.routes, *newest.certificates}
    items = [item for item in items if item in remaining]
    table = ProxyTable(
        routes=tuple(item for item in items if isinstance(item, ProxyRoute)),
        certificates=tuple(item for item in items if isinstance(item, SiteCertificate)),
    )
    if not (items and (refusal := await proxy.refusal(table))):
        return {}
    if len(items) > 1:
        half = len(items) // 2
        first = await find_refused(proxy, items[:half], get_newest)
        return first | await find_refused(proxy, items[half:], get_newest)
    what = "it is closed: the proxy refuses it" if table.routes else "its certificate is refused"
    return {items[0]: f"{what}: {refusal}"}


def remove_refused(table: ProxyTable, refused: Collection[TableItem]) -> ProxyTable:
    """Return the table without the refused certificates, and with the refused routes closed.

    A refused route stays, because another route of its host must not get its requests.
    """
    routes = tuple(_close(route) if route in refused else route for route in table.routes)
    certificates = tuple(item for item in table.certificates if item not in refused)
    return replace(table, routes=routes, certificates=certificates)


def _close(route: ProxyRoute) -> ProxyRoute:
    return ProxyRoute(
        service_id=route.service_id, host=route.host, path=route.path, port=0, is_closed=True
    )
