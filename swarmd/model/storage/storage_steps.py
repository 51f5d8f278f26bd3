"""Advice that several packages print: how to restore lost data, and how to hand a project back.

A *lost slot* is a replica whose data was lost with its node.  A *hand-back* returns a project to
Docker Compose.  These functions are not in the modules `loss` and `handover`, so that `swarmd up`
can start without importing those.
"""

from swarmd.lib.advice import NextStep


def advise_restoring_lost(purpose: str, at: str = "") -> NextStep:
    """Return the step that restores the lost slots as of `at`, which is a value of `--at`."""
    flags = ("--at", at) if at else ()
    args = ("swarmd", "volume", "restore", "--lost", *flags)
    return NextStep(purpose, args, "it loses the writes after the backups", loses_data=True)


def advise_handing_back(stack: str, purpose: str) -> NextStep:
    """Return the step that hands a project back.  Without `stack`, the folder names the project."""
    project = ("-p", stack) if stack else ()
    return NextStep(purpose, ("swarmd", "down", *project, "--hand-back"), needs_administrator=True)
