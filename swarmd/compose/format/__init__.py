"""The Compose format: every key, and the shapes of its value.

`schema` is the only list of keys.  A key that it lacks is an error, unless it begins with `x-`.
Each key has a shape, which is a function that checks a value and returns its normal form.  The JSON
Schema for editors is built from the same shapes, so it has the same keys.

schema         every key and its shape
shapes         readers of one value
ports          the short syntax of ports
mounts         the short syntax of mounts
resources      the names of networks and volumes, and which are external
build          `build` in one form
json_schema    what a shape accepts, as JSON Schema
editor_schema  the JSON Schema of a whole file
notyet         valid keys that are not supported yet
"""
