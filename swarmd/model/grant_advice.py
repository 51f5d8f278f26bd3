"""The advice on how to give a user or token the *grants* that it lacks: rights beyond its role."""

from collections.abc import Iterable

from swarmd.lib.advice import NextStep


def advise_granting(caller: str, grants: Iterable[str]) -> NextStep:
    """Return the command that adds the grants.  `caller` is a name as the history shows it.

    The token `ci(token)` has rights of its own.  `alice(token=laptop)` and `alice via uid=0` have
    the rights of their user.
    """
    own_name = caller.partition(" via ")[0]
    name = own_name.partition("(")[0]
    flags = [word for grant in sorted(set(grants)) for word in ("--grant-add", grant)]
    if own_name.endswith("(token)"):
        args = ("swarmd", "token", "update", *flags, name)
    else:
        args = ("swarmd", "user", "update", *flags, name)
    cost = f"{name} keeps these rights"
    return NextStep("allow that, as an administrator", args, cost, needs_administrator=True)
