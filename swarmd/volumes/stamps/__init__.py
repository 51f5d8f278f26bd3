"""Keeps the stamps on the nodes' disks and the records of volumes in step.

A stamp is a small file beside a volume's data that says which copy of the volume this is.  The
invariant is that, of a stamped volume, a task starts only on the copy that the record calls
current.  `keeper` checks the stamp before each start, `switches` gives new volumes a later
generation than the old ones, and `reports` tells the records what the nodes really have.

keeper     a node writes the stamps that its session names, checks them at starts, and reports
reports    the leader applies such a report to the records (pure)
switches   computes the stamps of an operation, and the records that it leaves (pure)
"""
