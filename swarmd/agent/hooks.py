"""Decides on the commands that run in a task's container after its start, and before its stop.

These commands are Compose's `post_start` and `pre_stop` *hooks*.  A hook runs at most once.  The id
of its exec is saved before the exec is started, and the engine starts an exec only once.  So after
a restart, swarmd asks the engine how the hook has ended.  If a hook fails or times out, or the
engine has forgotten its result, that is recorded as a problem, and no later hook runs.
"""

import msgspec

from swarmd.agent.actions import HookPrepared, HookSeen, Phase, PrepareHook, RunHook
from swarmd.agent.local import HookRun, Local
from swarmd.lib.golang import duration_text
from swarmd.model.containers.container_options import (
    POST_START_LIMIT,
    Hook,
    options_of,
    pre_stop_limit,
)
from swarmd.ports import Timestamp

replace = msgspec.structs.replace


def _list_hooks(local: Local, phase: Phase) -> tuple[Hook, ...]:
    options = options_of(local.spec)
    return options.post_start if phase == "post_start" else options.pre_stop


def run_of(local: Local, phase: Phase) -> HookRun:
    """Return the saved progress of the phase's hooks."""
    return local.memory.post_start if phase == "post_start" else local.memory.pre_stop


def _update_progress(local: Local, phase: Phase, **changes: object) -> Local:
    run = replace(run_of(local, phase), **changes)
    return replace(local, memory=replace(local.memory, **{phase: run}))


def is_pending(local: Local, phase: Phase) -> bool:
    """Return whether a hook of this phase is running or still has to run."""
    run = run_of(local, phase)
    return not run.problem and run.done < len(_list_hooks(local, phase))


def failed(local: Local, phase: Phase, how: str) -> Local:
    """Mark the current hook as failed.  The message omits the command, which may hold a secret."""
    problem = f"{phase} hook {run_of(local, phase).done + 1} {how}"
    return _update_progress(local, phase, problem=problem, exec_id="")


def timed(local: Local, phase: Phase, now: Timestamp) -> Local:
    """Set a deadline for the task's pending hooks, or fail them once it has passed."""
    if not is_pending(local, phase):
        return local
    limit = POST_START_LIMIT if phase == "post_start" else pre_stop_limit(local.spec)
    # A clock that was set back must not stretch the limit.
    latest_end = now + limit
    saved_end = run_of(local, phase).ends_at
    ends_at = min(saved_end, latest_end) if saved_end else latest_end
    if now >= ends_at:
        return failed(local, phase, f"was not seen to end within {duration_text(limit)}")
    return _update_progress(local, phase, ends_at=ends_at)


def next_action(local: Local, phase: Phase) -> PrepareHook | RunHook:
    """Return the action that creates or runs the pending hook's exec."""
    run = run_of(local, phase)
    if run.exec_id:
        return RunHook(phase=phase, exec_id=run.exec_id)
    hook = _list_hooks(local, phase)[run.done]
    return PrepareHook(phase=phase, container_id=local.memory.container_id, hook=hook)


def after_hook(local: Local, outcome: HookPrepared | HookSeen) -> Local:
    """Apply a hook's outcome.  A failure forces an inspection: the container may have exited."""
    phase = outcome.phase
    if isinstance(outcome, HookPrepared):
        return _update_progress(local, phase, exec_id=outcome.exec_id)
    if outcome.exit_code == 0:
        return _update_progress(local, phase, done=run_of(local, phase).done + 1, exec_id="")
    if outcome.problem or outcome.exit_code:
        reason = outcome.problem or f"exited with {outcome.exit_code}"
        return replace(failed(local, phase, reason), sighting=None)
    return local
