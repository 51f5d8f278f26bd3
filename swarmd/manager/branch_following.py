"""The leader's loop that deploys the new commits of git branches.

A stack can *follow* a git branch.  The leader then looks up the branch's newest commit at an
interval, deploys it if it is new, and records whether that deployment succeeded.  A child process,
the *follower*, reads the repository and sends the deployment.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.errors import NotFoundError, ProgramError, UnavailableError
from swarmd.lib.bell import Bell
from swarmd.model.deployment.branch import CommitState, FollowedBranch
from swarmd.model.ids import RequestID
from swarmd.model.payload import unseal
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.follower import FollowerJob, FollowerResult
from swarmd.routes.secrets import find_secret
from swarmd.stacks.branches import list_followed, with_branch
from swarmd.stacks.commits import is_due, judge_commit, note_head, note_sent
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

_MAX_PROCESSES = 4
_MAX_ERROR_CHARS = 1500
_LOOKUP_TIMEOUT_S: Seconds = 90.0
#: This is long, because a deployment pulls its images first.
_DEPLOY_TIMEOUT_S: Seconds = 1800.0
_JUDGE_INTERVAL_S: Seconds = 1.0


async def follow_branches(store: Store, ports: Ports) -> None:
    """Run a task for each branch that is not suspended, until cancelled."""
    bell = Bell()
    process_limit = asyncio.Semaphore(_MAX_PROCESSES)
    tasks: dict[str, asyncio.Task[None]] = {}
    with store.ringing(Kind.CLUSTER, bell.ring):
        async with asyncio.TaskGroup() as group:
            while True:
                active = _list_active(store.glance())
                for digest in sorted(tasks.keys() - active.keys()):
                    tasks.pop(digest).cancel()
                for digest in sorted(active.keys() - tasks.keys()):
                    tasks[digest] = group.create_task(
                        _Poller(store, ports, digest, process_limit).run()
                    )
                await bell.wait()


def _list_active(view: View) -> dict[str, FollowedBranch]:
    """Return the branches that are not suspended, by the digest of their token.

    Each followed branch has an access token of its own.  The token, and so its digest, changes
    whenever a user starts to follow the branch anew.
    """
    followed = list_followed(view.cluster)
    return {token.digest: branch for token, branch in followed if not branch.suspension}


class _Poller:
    """Follows one branch."""

    def __init__(
        self, store: Store, ports: Ports, digest: str, process_limit: asyncio.Semaphore
    ) -> None:
        self._store = store
        self._ports = ports
        self._digest = digest
        self._process_limit = process_limit

    async def run(self) -> None:
        now = asyncio.get_running_loop().time
        check_at = 0.0
        while branch := self._get_branch():
            try:
                # With this no-op, `_update` only records the outcome of the last deployed commit.
                await self._update(lambda _view, unchanged: unchanged)
                if now() >= check_at:
                    await self._check(branch)
                    check_at = now() + branch.spec.interval / SECOND
            except UnavailableError as error:
                log.info("could not record a commit, trying again", extra={"reason": str(error)})
            commit = (self._get_branch() or branch).commit
            if commit and commit.state is CommitState.SENT:  # its outcome is still open
                await asyncio.sleep(_JUDGE_INTERVAL_S)
            else:
                await asyncio.sleep(max(_JUDGE_INTERVAL_S, check_at - now()))

    def _get_branch(self) -> FollowedBranch | None:
        return _list_active(self._store.glance()).get(self._digest)

    async def _check(self, branch: FollowedBranch) -> None:
        """Look up the newest commit, and deploy it if it is due."""
        try:
            head = (await self._run_follower(branch)).commit
            await self._update(lambda view, stored: note_head(view, stored, head))
            if (current := self._get_branch()) and is_due(self._store.glance(), current):
                result = await self._run_follower(current, head)
                await self._update(lambda _view, stored: _note_result(stored, result))
        except (ProgramError, NotFoundError) as error:
            cause = _shorten(str(error))
            await self._update(lambda _view, stored: replace(stored, error=cause))

    async def _run_follower(self, branch: FollowedBranch, commit: str = "") -> FollowerResult:
        if self._ports.follower is None:
            raise ProgramError("the leader cannot start a follower: run it as `swarmd daemon`")
        job = FollowerJob(
            stack=branch.stack,
            spec=msgspec.json.encode(branch.spec),
            commit=commit,
            credentials=self._read_secret(branch.spec.git_secret),
            variables=self._read_secret(branch.spec.env_secret) if commit else b"",
            fingerprint=branch.commit.fingerprint if branch.commit else "",
            is_cautious=commit != branch.approved_commit,
        )
        timeout_s = _DEPLOY_TIMEOUT_S if commit else _LOOKUP_TIMEOUT_S
        try:
            async with self._process_limit, asyncio.timeout(timeout_s):
                return await self._ports.follower.run(job, self._digest)
        except TimeoutError:
            raise ProgramError(f"the follower did not finish in {timeout_s:g} seconds") from None

    def _read_secret(self, name: str) -> bytes:
        if not name:
            return b""
        if (secret := find_secret(self._store.glance(), "", name)) is None:
            raise NotFoundError("secret", name)
        return unseal(self._ports.crypto, secret)

    async def _update(self, change: Callable[[View, FollowedBranch], FollowedBranch]) -> None:
        """Apply a change, judge the commit, and store the result if it differs."""

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            assert view.cluster is not None
            for token, old in list_followed(view.cluster):
                if token.digest != self._digest or old.suspension:
                    continue
                new = judge_commit(view, change(view, old), now)
                if new != old:
                    used = replace(token, used_at=now)
                    return [PutCluster(record=with_branch(view.cluster, used, new))]
            return ()

        if decide(self._store.glance(), self._store.now()):
            write = Write(request_id=RequestID(""), principal="swarmd", decide=decide)
            await self._store.write(write)


def _note_result(branch: FollowedBranch, result: FollowerResult) -> FollowedBranch:
    refusal = _shorten(result.refusal)
    return note_sent(branch, refusal, is_held=result.is_held, fingerprint=result.fingerprint)


def _shorten(text: str) -> str:
    """Shorten a long message in the middle, because its advice comes last."""
    half = _MAX_ERROR_CHARS // 2
    return text if len(text) <= _MAX_ERROR_CHARS else f"{text[:half]}\n…\n{text[-half:]}"
