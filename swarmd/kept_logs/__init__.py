"""Logs that outlive their task: each node keeps them as compressed files, and searches them.

A task's log stays searchable after its container is gone, until it is too old or its room is needed.
A node copies the log from the engine when the container ends.  A file's name says all that a search
must know, so there is no index that could disagree with the files.

lines    the format in which a line is kept and sent; converts the engine's log to it
parts    names the files, and chooses those to delete when the budget or the disk is full
query    what a search asks for, and what a node answers
merge    merges several streams of lines by their time
keeper   copies the log of an ended task from the engine, and drops old files
search   a node's search of its files and containers
gather   a manager's search of all nodes
"""
