"""`python -m tests.sim.commands FIRST LAST` runs these seeds, and shrinks each failure.

`python -m tests.sim.commands SEED STEP...` shows the commands of these steps, and their output.
"""

import argparse
import logging
import sys

from tests.sim.commands.sequences import draw, run, run_quietly, shrink


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.commands", description=__doc__)
    parser.add_argument("first", type=int)
    parser.add_argument("rest", nargs="*")
    parser.add_argument("--no-shrink", action="store_true")
    args = parser.parse_args()
    logging.disable(logging.CRITICAL)
    if not (args.rest and args.rest[0].isdecimal()):
        failure = run(args.first, args.rest or draw(args.first))
        sys.stdout.write(f"{failure or 'all rules hold'}\n")
        return int(bool(failure))
    seeds = range(args.first, int(args.rest[0]) + 1)
    failed = 0
    for seed in seeds:
        steps = draw(seed)
        try:
            failure = run_quietly(seed, steps)
        except Exception as error:  # the other seeds still run
            failed += 1
            sys.stdout.write(f"seed {seed}: {error!r}\n")
            continue
        if failure:
            failed += 1
            steps = steps if args.no_shrink else shrink(seed, steps, failure)
            sys.stdout.write(f"seed {seed}: {failure}\n" + "".join(f"    {s}\n" for s in steps))
            sys.stdout.flush()
    sys.stdout.write(f"{len(seeds) - failed} of {len(seeds)} sequences passed\n")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
