"""Keeps each volume's stamp on disk consistent with the leader's record of that volume.

A stamp is a small file beside a volume's data that says which copy of the volume this is.  The
invariant is that, of a stamped volume, a task starts only on the copy that the record calls
current.  `keeper` checks the stamp before each start, `switches` gives new volumes a later
generation than the old ones, and `reports` tells the records what the nodes really have.

keeper     a node writes the stamps that the leader expects, checks them, and reports them
reports    the leader applies such a report to the records (pure)
switches   computes the stamps and records of a move, restore or import (pure)
"""
