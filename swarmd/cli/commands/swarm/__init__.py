"""The commands of `swarmd swarm`.

A command that changes this node's own membership calls `session.pin_host()` first, so that it is
never sent to another manager in that node's place.

manage      init, join, join-token, update and leave
flags       the flags that several of them share
leave_plan  the dry run of leave
encryption  waits for the switch to encryption
ca          shows and rotates the root certificate
lock        unlock and unlock-key
leadership  transfer-leadership
reset_time  reset-time
"""
