"""Gets images onto nodes, and off them again.  `dispatcher.images` says which are needed where.

fetch     pulls an image, or copies it from another node
copies    verified copies between any two nodes
sources   a manager's answers about where images are
pre_pull  the leader has nodes pull an image before an update
on_nodes  a client's request to pull an image on a service's nodes
built     the images that clients have built: loads missing layers, and removes unneeded ones
arrivals  the archives in which they have lately arrived, to pass on without an export
_compression  decompresses those archives
keeping   a manager keeps each image that no registry has on several nodes
survey    the leader records where those are
holding   a node holds them, and the images of its mirrors, against prunes
renewal   the leader renews the swarm's logins with credential programs
prune     frees a filling disk of images and kept logs, the least useful first
room      how much of a disk images may take; ends a pull that does not fit
"""
