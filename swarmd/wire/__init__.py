"""The one place for Docker's JSON: field names, durations, timestamps, quirks, status codes.

The model's records follow swarmd's needs, and clients and engines see exactly Docker's formats.
This package keeps the two apart.  It decodes a request once, as leniently as Go does and with
Docker's error messages, and it encodes records with the defaults that Docker shows.  It only
converts, and does no I/O.

`swarm`, `node`, `service`, `task`, `network` and `payload` each convert one kind of object.

    codec               shared decoding and encoding
    times               Docker's timestamps
    errors              status codes and messages
    filters             list filters
    events              Docker's event stream
    logs                Docker's log stream
    ipam                validates subnets as the engine does
    templates           expands templates in specs
    packed              encodes and decodes the msgpack that nodes send each other
    plane_shards        finds the network configuration that a reconnecting node lacks
    arrival             the objects of a Docker swarm that swarmd takes over
    backup              the encrypted backup file
    backup_state        the content of that file, before it is encrypted

Requests to the engine:

    container           creates a task's container
    container_body      the structs of that request
    container_names     its host name and /etc/hosts under `swarmd up`
    hosts_file          its /etc/hosts otherwise, if it is in several networks
    container_networks  its networks and name servers
    container_interfaces  the names and driver options of its interfaces
    container_options   devices, privileges, shared networks and volumes
    task_networks       the records of a task's endpoints and resolver, which the caller fills in
    security            privileges as security options
    payload_files       secrets and configs as files of a container
    volumes             compares a requested volume with the existing one
    mounts              refuses mount options that an older engine would ignore
    bridge              creates the bridge of an overlay network
    node_local          creates a node-local network
    standalone          connects a standalone container to a network
"""
