"""The one place for Docker's JSON: field names, durations, timestamps, quirks, status codes.

`swarm`, `node`, `service`, `task`, `network` and `payload` each convert one kind of object.

    codec               shared decoding and encoding
    times               Docker's timestamps
    errors              status codes and messages
    filters             list filters
    events              logs  Docker's stream formats
    ipam                validates subnets as the engine does
    templates           expands templates in specs
    packed              typed msgpack, between nodes
    plane_shards        which parts of a data plane a node lacks
    arrival             the objects of a Docker swarm that moves in
    backup              the encrypted backup file
    backup_state        its content, which a node handles without that encryption

Requests to the engine:

    container           creates a task's container
    container_body      the structs of that request
    container_names     its host name and /etc/hosts under `swarmd up`
    container_networks  its networks and name servers
    container_options   devices, privileges, shared networks and volumes
    task_networks       the container's endpoints and name servers
    security            privileges as security options
    payload_files       secrets and configs as files of a container
    volumes             compares a requested volume with the existing one
    mounts              options that older engines do not support
    bridge              creates the bridge of an overlay network
    node_local          creates a node-local network
    standalone          connects a standalone container to a network
"""
