"""The Compose format: every key, and the shapes of its value.

`schema` is the only list of keys.  A key that it lacks is an error, unless it begins with `x-`.
Each key has a shape, which is a function that checks a value and returns its normal form.  The JSON
Schema for editors is built from the same shapes, so it has the same keys.

schema         lists every key with its shape
shapes         defines the shapes, each of which reads one kind of value
ports          converts `ports` from short to long syntax
mounts         converts a service's `volumes` from short to long syntax
resources      normalises the top-level networks, volumes, secrets and configs
build          normalises `build` to a mapping
json_schema    lets each shape describe what it accepts, as JSON Schema
editor_schema  builds the JSON Schema of a whole file
notyet         refuses the valid keys that are not supported yet
"""
