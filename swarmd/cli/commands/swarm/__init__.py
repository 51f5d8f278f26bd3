"""The commands of `swarmd swarm`.

manage      init, join, join-token, update and leave
flags       the flags that several of them share
leave_plan  the dry run of leave
ca          shows and rotates the root certificate
lock        unlock and unlock-key
leadership  transfer-leadership
reset_time  reset-time
"""
