"""Tells receivers of problems: one message when an incident starts, and one when it ends.

The invariant is that no notice is lost when the leader changes. Each receiver's record in the store
holds the incidents that it knows of and an outbox. `incidents` adds to the outbox, and `loop`
removes a notice only after it was sent.

incidents  decides what each receiver is told, and when
messages   writes the text of notices and messages
addresses  seals addresses, and keeps them out of errors
loop       the leader's loop that stores notices and delivers them
sending    sends a message by Apprise, in a process of its own
sender     is the program that runs in that process
"""
