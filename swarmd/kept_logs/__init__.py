"""Logs that outlive their task: each node keeps them as compressed files, and searches them.

lines    a line as it is kept and sent, and the engine's log in that form
parts    the files' names, and which files go when the budget or the disk is full
query    what a search asks for, and what a node answers
merge    puts several sources in the order of time
keeper   copies the log of an ended task from the engine, and drops old files
search   a node's search of its files and containers
gather   a manager's search of all nodes
"""
