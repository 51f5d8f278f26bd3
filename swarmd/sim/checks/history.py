"""Records the requests and responses of each object, and checks that they are linearizable.

A cluster is linearizable if each request could have taken effect at one moment between its call and
its answer. The search is that of Wing and Gong: pick a request that may come next, check that its
answer fits the state, and continue. States that were already tried are skipped, as Lowe proposes.
Each object is judged separately, which is as strict as judging all together (the locality theorem
of Herlihy and Wing).

An object's value is a mark: a string that no other request writes. A request that changes what its
client has read is therefore a compare-and-set of marks, and each answer says exactly what the state
was.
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
    """One request, and what its answer revealed about the object."""

    #: A description for error messages.
    what: str
    called: Seconds
    answered: Seconds = NEVER
    #: The mark that the object had before, according to the answer. None allows any mark except
    #: `not_before`.
    before: str | None = None
    #: a mark that the object cannot have had
    not_before: str | None = None
    #: The mark that the request wrote, or None if it wrote nothing.
    after: str | None = None

    def step(self, mark: str) -> str | None:
        """Return the object's mark after this request, or None if it cannot follow `mark`."""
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
        self._requests_by_name: dict[str, list[Asked]] = {name: [] for name in names}
        self._count = 0

    def new_mark(self) -> str:
        """A mark that has not been used before."""
        self._count += 1
        return f"{self._count}"

    def read(self, name: str, called: Seconds, mark: str) -> None:
        """Record a read that returned `mark`."""
        what = f"read {mark or 'nothing'}"
        asked = Asked(what=what, called=called, answered=self._now(), before=mark)
        self._requests_by_name[name].append(asked)

    async def change(
        self, name: str, before: str | None, after: str, request: Awaitable[Seconds]
    ) -> None:
        """Await a request that changes `before` (None = anything) to `after`, and record the result.

        `request` returns the time of its answer, or raises UnansweredError or the cluster's error.
        """
        source = "anything" if before is None else before or "nothing"
        wish = Asked(
            what=f"from {source} to {after or 'nothing'}",
            called=self._now(),
            before=before,
            not_before=ABSENT if before is None else None,
            after=after,
        )
        refused = msgspec.structs.replace(wish, what=f"{wish.what}, refused", after=None)
        try:
            learned = msgspec.structs.replace(wish, answered=await request)
        except UnansweredError:  # It may take effect at any time, or never.
            learned = wish
        except NotFoundError:
            learned = msgspec.structs.replace(
                refused, answered=self._now(), before=ABSENT, not_before=None
            )
        except SequenceError, NameInUseError:
            learned = msgspec.structs.replace(
                refused, answered=self._now(), before=None, not_before=before
            )
        except SwarmError:  # It was not carried out, and reveals nothing.
            return
        self._requests_by_name[name].append(learned)

    def problem(self) -> str:
        """Describe the first history that is not linearizable; empty if all are."""
        for name, history in self._requests_by_name.items():
            if stuck := unexplained(history):
                return f"no order explains what clients were told of {name}: {stuck}"
        return ""


def unexplained(history: Sequence[Asked]) -> str:
    """Return "" if the history is linearizable, or else describe where the longest order stops."""
    requests = sorted(history, key=lambda operation: (operation.called, operation.answered))
    answered_mask = sum(
        1 << index for index, operation in enumerate(requests) if operation.answered != NEVER
    )
    # A search state is a bit mask of the requests that are ordered so far, and the object's mark.
    start = (0, ABSENT)
    tried = {start}
    stack = [start]
    furthest = start
    while stack:
        done, mark = stack.pop()
        if done & answered_mask == answered_mask:
            return ""
        if (done & answered_mask).bit_count() > (furthest[0] & answered_mask).bit_count():
            furthest = done, mark
        for index in _list_candidates(requests, done):
            after = requests[index].step(mark)
            state = (done | 1 << index, after or ABSENT)
            if after is not None and state not in tried:
                tried.add(state)
                stack.append(state)
    done, mark = furthest
    stuck = "; ".join(
        str(requests[index])
        for index in _list_candidates(requests, done)
        if requests[index].answered != NEVER
    )
    return f"while it has {mark or 'nothing'}: {stuck}"


def _list_candidates(requests: Sequence[Asked], done: int) -> Iterator[int]:
    """Yield the indexes of the remaining requests that were called before any other was answered."""
    remaining = [index for index in range(len(requests)) if not done >> index & 1]
    first_answer = min(requests[index].answered for index in remaining)
    return (index for index in remaining if requests[index].called <= first_answer)
