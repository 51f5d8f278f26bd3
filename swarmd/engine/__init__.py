"""The Engine port on a stock Docker Engine.

`client` has the port's methods, `calls` talks over the engine's unix socket, `observe` and `volumes`
read its JSON into the port's structs, `streams` takes its log and progress streams apart, `version`
compares API versions.  The last four do no I/O.  `archive` verifies an image from another node, with the
manifests that `content` reads from the engine's files.  `built` does so for the missing layers of
an image that a client has built.
`_incomplete_images` finds the volumes of an image that the engine shows without its configuration.
`_image_holders` keeps images from prunes.
`_removal` removes images and partial pulls from a full disk.
`compose` reads what Docker Compose has made, and `_installed` asks for its files and images.
`bridges` tells which networks an overlay can extend.
`log_settings` reads the engine's own settings for logs.
`registries` verifies logins, and runs credential programs.  `tags` asks a registry for a digest.
"""
