"""Keeps the stamps on the nodes' disks and the records of volumes in step.

keeper     a node writes the stamps that its session names, checks them at starts, and reports
reports    the leader applies such a report to the records (pure)
switches   the stamps of an operation, and the records that it leaves (pure)
"""
