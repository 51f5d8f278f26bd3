"""Records the requests and responses of each object, and checks that they are linearizable.

A cluster is linearizable if each request could have been carried out at one moment between its call
and its answer.  The search is Wing's and Gong's: take a request that nothing unanswered forbids to
be the next, see whether its answer fits the state, go on; remember what was tried (Lowe).  Objects
are judged one by one, which is as strict as all of them together (Herlihy and Wing, locality).

The object holds a mark, a word that no other request writes.  So a request that changes what its
client has read is a compare-and-set of marks, and each answer says exactly what the state was.
"""

import math
from collections.abc import Awaitable, Callable, Iterator, Sequence

import msgspec

from swarmd.errors import NameInUseError, NotFoundError, SequenceError, SwarmError
from swarmd.ports import Seconds

#: The mark of an object that is not there.
ABSENT = ""
#: End time of an unanswered request, which may take effect at any time, or never.
NEVER: Seconds = math.inf


class UnansweredError(Exception):
    """A request got no answer, so it may or may not have been applied."""


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """One request, and what its client learned of the object by it."""

    #: for whoever reads the history
    what: str
    called: Seconds
    answered: Seconds = NEVER
    #: the mark that the object had, as the answer tells; None = any but `not_before`
    before: str | None = None
    #: a mark that the object cannot have had
    not_before: str | None = None
    #: the mark that it got; None = it kept its own
    after: str | None = None

    def step(self, mark: str) -> str | None:
        """The object's mark after this request, given `mark` before it; None if that is impossible."""
        if mark == self.not_before or self.before not in (None, mark):
            return None
        return mark if self.after is None else self.after

    def __str__(self) -> str:
        end = "no answer" if self.answered == NEVER else f"{self.answered:.3f}"
        return f"{self.called:.3f} to {end}: {self.what}"


class Histories:
    """The requests and responses of each object, by name."""

    def __init__(self, names: Sequence[str], now: Callable[[], Seconds]) -> None:
        self._now = now
        self._of: dict[str, list[Asked]] = {name: [] for name in names}
        self._count = 0

    def new_mark(self) -> str:
        """A mark that has not been used before."""
        self._count += 1
        return f"{self._count}"

    def read(self, name: str, called: Seconds, mark: str) -> None:
        """Record a read that returned `mark`."""
        what = f"read {mark or 'nothing'}"
        asked = Asked(what=what, called=called, answered=self._now(), before=mark)
        self._of[name].append(asked)

    async def change(
        self, name: str, before: str | None, after: str, request: Awaitable[Seconds]
    ) -> None:
        """Await a request that changes `before` (None = anything) to `after`, and record the result.

        `request` returns the time of its answer, or raises UnansweredError or the cluster's error.
        """
        wish = Asked(
            what=f"from {'anything' if before is None else before or 'nothing'} to {after or 'nothing'}",
            called=self._now(),
            before=before,
            not_before=ABSENT if before is None else None,
            after=after,
        )
        refused = msgspec.structs.replace(wish, what=f"{wish.what}, refused", after=None)
        try:
            learned = msgspec.structs.replace(wish, answered=await request)
        except UnansweredError:  # it may come true at any time, or never
            learned = wish
        except NotFoundError:
            learned = msgspec.structs.replace(
                refused, answered=self._now(), before=ABSENT, not_before=None
            )
        except (SequenceError, NameInUseError):
            learned = msgspec.structs.replace(
                refused, answered=self._now(), before=None, not_before=before
            )
        except SwarmError:  # not carried out, and nothing is learned
            return
        self._of[name].append(learned)

    def problem(self) -> str:
        """Describe the first history that is not linearizable; empty if all are."""
        for name, history in self._of.items():
            if stuck := unexplained(history):
                return f"no order explains what clients were told of {name}: {stuck}"
        return ""


def unexplained(history: Sequence[Asked]) -> str:
    """Empty if the history is linearizable; else the requests at which the longest order stops."""
    asked = sorted(history, key=lambda operation: (operation.called, operation.answered))
    owed = sum(1 << at for at, operation in enumerate(asked) if operation.answered != NEVER)
    start = (0, ABSENT)
    tried = {start}
    open_ends = [start]
    furthest = start
    while open_ends:
        done, mark = open_ends.pop()
        if done & owed == owed:
            return ""
        if (done & owed).bit_count() > (furthest[0] & owed).bit_count():
            furthest = done, mark
        for at in _next(asked, done):
            after = asked[at].step(mark)
            end = (done | 1 << at, after or ABSENT)
            if after is not None and end not in tried:
                tried.add(end)
                open_ends.append(end)
    done, mark = furthest
    stuck = "; ".join(str(asked[at]) for at in _next(asked, done) if asked[at].answered != NEVER)
    return f"while it has {mark or 'nothing'}: {stuck}"


def _next(asked: Sequence[Asked], done: int) -> Iterator[int]:
    """Those that may come next: called before any other that is left was answered."""
    left = [at for at in range(len(asked)) if not done >> at & 1]
    first = min(asked[at].answered for at in left)
    return (at for at in left if asked[at].called <= first)
