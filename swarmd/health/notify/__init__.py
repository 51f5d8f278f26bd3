"""Tells receivers of problems: one message when an incident starts, and one when it ends.

incidents  decides what each receiver is told, and when
messages   the words
addresses  seals addresses, and keeps them out of errors
loop       the leader's loop that stores notices and delivers them
sending    sends a message by Apprise, in a process of its own
sender     that process
"""
