"""The Compose format: every key, and the shapes of its value.

schema         every key and its shape
shapes         readers of one value
ports          the short syntax of ports
mounts         the short syntax of mounts
resources      the names of networks and volumes, and which are external
build          `build` in one form
json_schema    what a shape accepts, as JSON Schema
editor_schema  that of a whole file
notyet         valid keys that are not supported yet
"""
