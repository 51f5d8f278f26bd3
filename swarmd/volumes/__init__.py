"""The volumes of all nodes.  Where a sticky slot runs is decided in `dispatcher`.

report  a node lists its volumes, and a manager asks all nodes
states  tells from the records who uses each volume, and which are left over
"""
