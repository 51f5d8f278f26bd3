"""Reduces free text to known phrases and the names of the swarm's objects.

An error may quote anything: a command, the options of a mount, the output of a dump.  No pattern
finds every password in it.  So what is not listed here becomes "…".
"""

import errno
import os
import re
from collections.abc import Iterable

GAP = "…"

#: Phrases from tasks, updates, nodes, the history, problems, the engine and connection errors.
_PHRASES = """
    created, removed, updated, joined, pending, assigned to, accepted, preparing, ready, starting,
    started, running, complete, completed, finished, shutdown, failed, rejected, orphaned, paused,
    asked to stop, asked to start, not restarted, not ready, not live, no suitable node,
    insufficient resources, missing plugin, scheduling constraints not satisfied, unsupported platform,
    host-mode port already in use, max replicas per node limit exceed, untolerated taint, too old,
    no encryption, not available, constraint enforcer, quota, time limit, out of memory,
    starting container failed, unhealthy container, container destroyed, the engine shut down,
    the host rebooted or lost power, lost the managers, waiting for a manager, post_start, pre_stop,
    update, in progress, rolled back, rollback, canary, progress deadline, failure or early termination,
    autoscaled, a metric is missing, heartbeat failure, down, engine not reachable, does not answer,
    answers again, rotated, recovered or restored, backup, restore, move, overdue, was due, route,
    certificate, proxy, refused, not set up, does not have a leader, not a swarm manager, locked,
    internal error, the history may lack this, cannot be read, cannot listen, cannot be reached,
    no such image, no such container, no such network, no such volume, not pulled, pull access denied,
    manifest unknown, toomanyrequests, unauthorized, denied, forbidden, not found, already exists,
    already in use, port is already allocated, executable file not found, failed to mount,
    invalid mount config, bind source path does not exist, failed to initialize logging driver,
    oci runtime, no such host, no answer, timeout, timed out, deadline exceeded, connection closed,
    connection lost, unexpected eof, tls, handshake, expired, not yet valid, invalid, damaged,
    task exception was never retrieved, error handling request,
    unreachable, drained, managers are left, two managers, disk, waits, no node has,
    no node meets, of memory, crashes again and again, cannot start, cannot scale down, job, missed a run,
    deployment, stuck, is taken back, could not be taken back, login, not renewed, receiver,
    misses messages
"""
_KNOWN = {
    *(phrase.strip() for phrase in _PHRASES.split(",")),
    *(os.strerror(number).lower() for number in errno.errorcode),
}
#: Longer phrases come first.  Any other word is matched whole, so no phrase is found within one.
_PIECE = re.compile(
    r"(?P<known>non-zero exit \([0-9]{1,3}\)|on [0-9]{1,4} nodes?\b|"
    r"has [0-9]{1,6} of [0-9]{1,6} replicas\b|is [0-9]{1,3}% full\b|"
    rf"(?:{'|'.join(map(re.escape, sorted(_KNOWN, key=len, reverse=True)))})(?=[.,:;)]*(?:\s|$)))"
    r"|(?P<word>[^\s(),.:;]\S*)",
    re.IGNORECASE,
)
_FRAME = re.compile(r'[ |]*File "[\w./<> +-]+", line [0-9]+, in [\w<>]+')
_RAISED = re.compile(r"([ |]*[\w.]*(?:Error|Exception|ExceptionGroup))(?::(.*))?")


class Gist:
    """Redacts texts, but keeps the names that the archive contains anyway."""

    def __init__(self) -> None:
        self._names: set[str] = set()

    def learn(self, names: Iterable[str]) -> None:
        """Keep these names from now on."""
        self._names.update(names)

    def __call__(self, text: str) -> str:
        """Return the gist of a text, such as `failed to mount … permission denied`."""
        parts: list[str] = []
        for piece in _PIECE.finditer(text):
            word = (piece["word"] or "").rstrip(".,:;)")
            shown = piece["known"] or (word if word and word in self._names else GAP)
            if piece["known"] and text.startswith(":", piece.end()):
                shown += ":"
            is_repeated_gap = shown == GAP and parts[-1:] == [GAP]
            if not is_repeated_gap:
                parts.append(shown)
        return " ".join(parts)

    def of_traceback(self, text: str) -> str:
        """Keep a traceback's code locations, and each exception's type with the gist of its text."""
        lines = []
        for line in text.split("\n"):
            if _FRAME.fullmatch(line):
                lines.append(line)
            elif raised := _RAISED.fullmatch(line):
                lines.append(f"{raised[1]}: {self(raised[2] or '')}")
        return "\n".join(lines)
