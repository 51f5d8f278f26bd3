"""Implements pysyncobj's transport, by converting its message dictionaries to typed calls and back.

pysyncobj is the library that runs the Raft algorithm.  Each dictionary that it sends becomes a call
of `Outgoing`.  Each `deliver_*` method builds the dictionary that pysyncobj expects to receive.
This module only converts; the rules are in `guard.py`.  D17 and D21 are defects of pysyncobj that
`tests/unit/raft` lists.
"""
# The names are those of pysyncobj's transport.
# ruff: noqa: N802, N815

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from swarmd.raft.interface import RaftID
from swarmd.raft.membership import Entry
from swarmd.raft.messages import Piece

#: pysyncobj's messages have no type of their own.
_RawMessage = dict[str, Any]


class _Node(Protocol):
    @property
    def id(self) -> RaftID: ...


class Outgoing(Protocol):
    """The messages that pysyncobj sends, as typed calls."""

    def send_entries(
        self, to: RaftID, term: int, previous: tuple[int, int], entries: list[Entry], commit: int
    ) -> None:
        """Send the entries after `previous`, which is (index, term)."""
        ...

    def send_piece(self, to: RaftID, term: int, piece: Piece | None, commit: int) -> None:
        """Send a snapshot piece, or only a heartbeat if `piece` is None."""
        ...

    def send_ack(self, to: RaftID, next_index: int, *, success: bool, reset: bool) -> None:
        """Send the answer to an append."""
        ...

    def send_request_vote(self, to: RaftID, term: int, last: tuple[int, int]) -> None:
        """Request a vote; `last` is (index, term) of our last entry."""
        ...

    def send_vote(self, to: RaftID, term: int) -> None:
        """Send a granted vote."""
        ...

    def send_timeout_now(self, to: RaftID, term: int) -> None:
        """Ask the peer to campaign at once."""
        ...

    def refuse_forwarded(self, request_id: int | None) -> None:
        """Refuse a command that pysyncobj wants to forward to the leader."""
        ...

    def voters_changed(self) -> None:
        """Called when a voter was added or removed."""
        ...


class Translator:
    """Implements the parts of the transport interface that pysyncobj calls."""

    ready = True

    def __init__(self, outgoing: Outgoing, node: Callable[[RaftID], object]) -> None:
        self._outgoing = outgoing
        self._node = node
        self._deliver: Callable[[object, _RawMessage], None] = lambda _node, _message: None

    # ---- called by pysyncobj ------------------------------------------------------------------------

    def send(self, node: _Node, message: _RawMessage) -> bool:
        """Pass a message to `Outgoing`, and return True: a later loss is ordinary network loss."""
        out = self._outgoing
        match message["type"]:
            case "append_entries":
                self._send_append(node.id, message)
            case "next_node_idx":
                out.send_ack(
                    node.id,
                    message["next_node_idx"],
                    success=message["success"],
                    reset=message["reset"],
                )
            case "request_vote":
                last = (message["last_log_index"], message["last_log_term"])
                out.send_request_vote(node.id, message["term"], last)
            case "response_vote":
                out.send_vote(node.id, message["term"])
            case "timeout_now":
                out.send_timeout_now(node.id, message["term"])
            case "apply_command":
                out.refuse_forwarded(message.get("request_id"))
            case kind:
                raise AssertionError(f"pysyncobj sends {kind}")
        return True

    def _send_append(self, to: RaftID, message: _RawMessage) -> None:
        term = message["term"]
        commit = message["commit_index"]
        # pysyncobj would pickle an entry that exceeds the batch size, and split it wrongly (D17).
        # That cannot happen, because the size limit of commands is below the batch size.
        assert "transmission" not in message
        if "prevLogIdx" in message:
            previous = (message["prevLogIdx"], message["prevLogTerm"])
            self._outgoing.send_entries(to, term, previous, message["entries"], commit)
        else:
            transmission = message["serialized"]  # (piece, is first, is last), or None
            piece = None if transmission is None else transmission[0]
            self._outgoing.send_piece(to, term, piece, commit)

    def addNode(self, _node: object) -> None:
        """Report that a voter was added."""
        self._outgoing.voters_changed()

    def dropNode(self, _node: object) -> None:
        """Report that a voter was removed."""
        self._outgoing.voters_changed()

    def setOnMessageReceivedCallback(self, callback: Callable[[object, _RawMessage], None]) -> None:
        """Set the callback that the `deliver_*` methods call."""
        self._deliver = callback

    def setOnNodeConnectedCallback(self, callback: object) -> None:
        """Do nothing: connections are reported to the adapter directly."""

    setOnNodeDisconnectedCallback = setOnNodeConnectedCallback
    setOnReadonlyNodeConnectedCallback = setOnNodeConnectedCallback
    setOnReadonlyNodeDisconnectedCallback = setOnNodeConnectedCallback

    def setOnUtilityMessageCallback(self, kind: str, callback: object) -> None:
        """Ignore the callback: utility messages would let anybody remove members (D21)."""

    # ---- called by the guard ------------------------------------------------------------------------

    def deliver_entries(
        self,
        sender: RaftID,
        term: int,
        previous: tuple[int, int],
        entries: Sequence[Entry],
        commit: int,
    ) -> None:
        """Deliver an append, which pysyncobj accepts or rejects."""
        message = {
            "type": "append_entries",
            "term": term,
            "commit_index": commit,
            "entries": entries,
            "prevLogIdx": previous[0],
            "prevLogTerm": previous[1],
        }
        self._deliver(self._node(sender), message)

    def deliver_heartbeat(self, sender: RaftID, term: int, commit: int) -> None:
        """Deliver an append without entries or a log position."""
        message = {"type": "append_entries", "term": term, "commit_index": commit}
        self._deliver(self._node(sender), message)

    def deliver_piece(self, sender: RaftID, term: int, piece: Piece | None, commit: int) -> None:
        """Deliver a snapshot piece, or only a heartbeat if `piece` is None."""
        message = {
            "type": "append_entries",
            "term": term,
            "commit_index": commit,
            "serialized": piece,
        }
        self._deliver(self._node(sender), message)

    def deliver_ack(self, sender: RaftID, next_index: int, *, success: bool, reset: bool) -> None:
        """Deliver the answer to an append."""
        message = {
            "type": "next_node_idx",
            "next_node_idx": next_index,
            "success": success,
            "reset": reset,
        }
        self._deliver(self._node(sender), message)

    def deliver_request_vote(self, sender: RaftID, term: int, last: tuple[int, int]) -> None:
        """Deliver a vote request; `last` is (index, term) of the candidate's last entry."""
        message = {
            "type": "request_vote",
            "term": term,
            "last_log_index": last[0],
            "last_log_term": last[1],
        }
        self._deliver(self._node(sender), message)

    def deliver_vote(self, sender: RaftID, term: int) -> None:
        """Deliver a granted vote."""
        self._deliver(self._node(sender), {"type": "response_vote", "term": term})

    def deliver_timeout_now(self, sender: RaftID, term: int) -> None:
        """Deliver a request to campaign at once."""
        self._deliver(self._node(sender), {"type": "timeout_now", "term": term})
