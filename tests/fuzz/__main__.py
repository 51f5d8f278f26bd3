"""`python -m tests.fuzz --minutes 10 [NAME ...]`: other inputs than CI's, for as long as you like."""

import time

import click
from hypothesis import HealthCheck, Phase, given, settings

from tests.fuzz.decoder import Decoder, check
from tests.fuzz.every import DECODERS

ROUND = settings(
    max_examples=500,
    deadline=None,
    database=None,
    phases=(Phase.generate, Phase.shrink),
    suppress_health_check=list(HealthCheck),
)


@click.command()
@click.option("--minutes", type=float, default=1.0, help="for all of them together")
@click.argument("names", nargs=-1)
def main(minutes: float, names: tuple[str, ...]) -> None:
    """Feed bytes to decoders; the first failure is shown with the smallest input that causes it."""
    chosen = [one for one in DECODERS if not names or one.name in names]
    end = time.perf_counter() + 60 * minutes
    inputs = 0
    while time.perf_counter() < end:
        for decoder in chosen:
            inputs += _round(decoder)
    click.echo(f"{inputs} inputs, {len(chosen)} decoders: nothing found")


def _round(decoder: Decoder) -> int:
    count = 0

    def one(data: bytes) -> None:
        nonlocal count
        count += 1
        check(decoder, data)

    ROUND(given(decoder.inputs)(one))()
    return count


if __name__ == "__main__":
    main()
