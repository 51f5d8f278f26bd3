"""Bugs that tests plant, to prove that the tests find them.

Each replaces a function of the product or wraps one, from outside: the product has no part in it.  A
rule without a test that fails without it is not a rule.

`python -m tests.sim.planted` prints the table of `README.md`; with names it looks for other seeds
that find these bugs, which is needed when the simulator's schedules have changed.
"""
