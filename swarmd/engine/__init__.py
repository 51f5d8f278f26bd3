"""The Engine port on a stock Docker Engine.

The invariant is that callers see the port's structs and `EngineError`, whichever version and image
store the engine has.  `calls` makes the requests, and turns their failures into that error.
`observe` and its neighbours parse the answers, and `client` works around the engines' differences.

client              the port's methods
calls               requests over the engine's unix socket
observe             reads the engine's JSON into the port's structs (pure)
volumes             reads the engine's JSON about volumes (pure)
streams             parses the engine's log and progress streams (pure)
version             compares API versions (pure)
archive             verifies the archive of an image that another node sends
content             reads the manifests that such a check needs from the engine's files
built               verifies the archive of an image that a client has built and uploads
_incomplete_images  finds the volumes of an image that the engine shows without its configuration
_image_holders      protects images from prunes
_volume_holder      protects volumes from prunes
_idle_program       the program that the volumes' holder runs (pure)
_removal            removes images and partial pulls from a full disk
_container_files    reads small files of a container
_layers             moves a container's own files to its successor
compose             reads what Docker Compose has created
_installed          reads the written files and the image of a container of Docker Compose
bridges             tells which networks an overlay can extend
log_settings        reads the engine's own settings, and what they say of logs
_hosts_files        keeps the files that tasks mount as /etc/hosts
_host_gateway       finds the addresses of `host-gateway` (pure)
registries          verifies logins, and runs credential programs
tags                asks a registry for a digest
"""
