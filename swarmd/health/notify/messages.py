"""Writes the text of notifications.  Pure.

Text from containers and users stays text: it has no control characters, and no chat reads a
mention or a disguised link in it.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate

from swarmd.health.problem import Problem
from swarmd.lib.advice import Advice
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import one_line
from swarmd.model.receiver import Incident, Notice, Receiver, Severity
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.notifier import Message, MessageKind
from swarmd.wire.times import rfc3339

#: The most effects that one notice names.
_MAX_EFFECTS = 8
_LOG_LINE_CHARS = 300
#: The most bytes of the notices in one message.
_NOTICE_BYTES = 2000
#: The most bytes of a message with its log lines.  Push services refuse more than 4 KiB.
_MESSAGE_BYTES = 3600
#: Chats read these in plain text too: `@here`, `<@id>`, `<!channel>`, `<url|text>` and `[text](url)`.
_MARKUP = re.compile(r"(?<![^\W_])@(?=\S)|@(?=everyone|here)|<(?=[!@#]|\w+:)|\](?=\()")
_ZERO_WIDTH_SPACE = "\u200b"
#: The kind of message for each severity of a notice, the worst first.
_KINDS: Mapping[Severity | None, MessageKind] = {
    Severity.CRITICAL: "failure",
    Severity.WARNING: "warning",
    None: "success",
}


def alert(problem: Problem, effects: Sequence[Problem], since: Timestamp) -> Notice:
    """Return the notice that an incident has begun."""
    lines = [*filter(None, [str(problem.advice)]), f"Next: {problem.command}"]
    named_commands = {step.command for step in problem.steps}
    for effect in effects[:_MAX_EFFECTS]:
        lines.append(f"Because of it: {effect.title}")
        steps = [step for step in effect.steps if step.args and step.command not in named_commands]
        advice = str(Advice(effect.cause, steps))
        if steps and len("".join((*lines, advice)).encode()) <= _NOTICE_BYTES:
            lines.append(advice)
            named_commands.update(step.command for step in steps)
        elif steps:
            lines.append("`swarmd status --all` has its next steps")
    if more := effects[_MAX_EFFECTS:]:
        lines.append(f"`swarmd status` lists {len(more)} more effects")
    return Notice(
        key=problem.key,
        severity=problem.severity,
        title=problem.title,
        lines=(*lines, f"Since {_format_time(since)}"),
        task_id=problem.task_id,
    )


def all_clear(key: str, incident: Incident, ended_at: Timestamp, fate: str) -> Notice:
    """Return the notice that an incident is over.

    `fate` says how it has ended, such as "node removed".  It is empty after a normal recovery.
    """
    lasted = duration_text(max(1, (ended_at - incident.since) // SECOND) * SECOND)
    line = f"It ended at {_format_time(ended_at)}, after {lasted}"
    title = f"{fate or 'resolved'}: {incident.title}"
    return Notice(key=key, severity=None, title=title, lines=(line,))


def next_notices(outbox: Sequence[Notice]) -> Sequence[Notice]:
    """Return the first notices that fit into one message, and at least one."""
    fitting_count = _count_fitting(map(_count_bytes, outbox), _NOTICE_BYTES)
    return outbox[: max(1, fitting_count)]


def message(
    receiver: Receiver, notices: Sequence[Notice], logs: Mapping[str, Sequence[str]]
) -> Message:
    """Build one message for all these notices.  `logs` has the last lines by task id."""
    blocks = []
    notices_with_logs = sum(bool(logs.get(notice.task_id)) for notice in notices)
    bytes_for_logs = _MESSAGE_BYTES - sum(map(_count_bytes, notices))
    log_bytes_per_notice = bytes_for_logs // max(1, notices_with_logs)
    for notice in notices:
        # The title of a single notice is the message's title, so it is not repeated.
        heading = [notice.title] if len(notices) > 1 else []
        lines = [_defuse_markup(line) for line in (*heading, *notice.lines)]
        log_lines = [
            f"  {_defuse_markup(line)[:_LOG_LINE_CHARS]}" for line in logs.get(notice.task_id, ())
        ]
        sizes_newest_first = (len(line.encode()) + 1 for line in reversed(log_lines))
        if count := _count_fitting(sizes_newest_first, log_bytes_per_notice):
            lines += ["Last log lines:", *log_lines[-count:]]
        blocks.append("\n".join(lines))
    more = f" (and {len(notices) - 1} more)" if len(notices) > 1 else ""
    worst = min(notices, key=lambda notice: list(_KINDS).index(notice.severity))
    return Message(
        title=_defuse_markup(f"{receiver.prefix}: {worst.title}{more}"),
        body="\n\n".join(blocks),
        kind=_KINDS[worst.severity],
    )


def heartbeat(receiver: Receiver) -> Message:
    """Build the message which shows that the swarm has a leader."""
    title = _defuse_markup(f"{receiver.prefix}: heartbeat")
    return Message(title=title, body="The swarm has a leader.", kind="info")


def trial(receiver: Receiver) -> Message:
    """Build the message that `notify test` sends."""
    body = f"The swarm can reach the receiver {receiver.name}."
    return Message(title=_defuse_markup(f"{receiver.prefix}: test"), body=body, kind="info")


def _count_bytes(notice: Notice) -> int:
    return sum(len(_defuse_markup(line).encode()) + 1 for line in (notice.title, *notice.lines))


def _count_fitting(sizes: Iterable[int], room: int) -> int:
    """Return how many of the sizes, from the first on, fit into the room."""
    return sum(total <= room for total in accumulate(sizes))


def _defuse_markup(text: str) -> str:
    return _MARKUP.sub(rf"\g<0>{_ZERO_WIDTH_SPACE}", one_line(text))


def _format_time(at: Timestamp) -> str:
    return f"{rfc3339(at)[:19].replace('T', ' ')} UTC"
