"""Raft: each defect of unwrapped pysyncobj, and the test that fails if its remedy goes.

"sched." = a schedule of `transcripts.py`; "planted" = a bug of `tests.sim.planted.raft` that breaks the
remedy, with the schedule or seed that finds it.

| # | defect | tests |
|---|---|---|
| D1 | acknowledged before it is on disk | planted: promises before the sync; `test_members`: what was acknowledged is there after a kill |
| D2 | term and vote lost | sched. a member votes once in a term, also after a restart; `test_journal`: any history |
| D3 | a late append cuts acknowledged entries | `test_guard`: a delayed append …, a conflict with a committed entry …; planted: a late append cuts the log; `test_syncobj`: stock cuts … |
| D4 | an acknowledgement without a term | sched. an acknowledgement of an earlier term … |
| D5 | a snapshot's piece commits the own tail | `test_guard`: a snapshot piece does not commit …; planted: a snapshot that commits the tail |
| D6 | a snapshot replaces a log that holds more | sched. a snapshot does not cut …; `test_guard`: a snapshot that the log covers …; planted: a snapshot over a newer log |
| D7 | next index back and forth | `test_guard`: a follower far behind …, an acknowledgement does not resend …, a second reset … |
| D8 | votes counted per message | sched. a vote that arrives twice …; `test_guard`: a vote of a non-member … |
| D9 | a cut-off leader serves old data | sched. a leader that is cut off …; planted: a read before the first entry; `test_members`: a command without a majority … (steps down) |
| D10 | no pre-vote | sched. a member that is cut off …, a removed member that comes back … |
| D11 | several membership changes at once | sched. an isolated leader …, no membership change before the first entry … |
| D12 | a configuration in force when applied | sched. a membership change in the log …; `test_membership`: a function of snapshot and log |
| D13 | joiners and emptied disks vote | sched. a joiner with an empty log …; `test_members`: an id whose journal is gone …, a joiner does nothing … |
| D14 | an exception in apply repeats | `test_members`: a command that fails to apply … |
| D15 | an unknown VERSION applies twice | `test_messages`: entries that no honest leader sends; `test_syncobj`: stock applies … |
| D16 | short logs raise | `test_guard`: a log compacted to two entries … |
| D17 | large entries are pickled and split | `test_syncobj`: a batch holds any command, stock cannot send …; `test_members`: oversized commands … |
| D18 | a journal without checksums | `test_journal`: torn, damaged, missing |
| D19 | a damaged dump is ignored | `test_snapshots`: a damaged or shortened snapshot …, … keeps the member from starting |
| D20 | snapshots by fork | `test_snapshots`: commands are applied while …, a half-written snapshot … |
| D21 | pickle from the wire | `test_messages`: a pickle is rejected, decoding random bytes …; `test_syncobj`: no pickle is made or read |
| D22 | outcomes that are not what they say | sched. a proposal that a snapshot passed over …; planted: an unknown outcome told as refused; `test_guard`: a command is never forwarded; `test_members`: a failed sync … |
| D23 | the leader counts unsynced entries | sched. a leader counts its own entries after their sync |
"""
