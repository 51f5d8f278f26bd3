"""The helpers of `test_feed` that other tests use too."""

from tests.unit.console.parts import Page


async def tables(page: Page) -> dict[str, dict]:
    async with page.stream("/state") as stream:
        return (await stream.receive_json())["tables"]
