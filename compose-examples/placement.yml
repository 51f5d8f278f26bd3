# Where tasks may run (constraints), and over what they are spread (preferences).
#
#   swarmd node update --label-add zone=north NODE1
#   swarmd node update --label-add zone=south NODE2
#   swarmd node update --label-add zone=south NODE3
#   swarmd stack deploy -c compose-examples/placement.yml places
#   swarmd stack ps places
#
# `front` has four replicas: two in the zone with one node, two in the zone with two.  Nodes without
# the label count as one more zone.
# `control` runs on a manager.  `single` allows one replica on each node: with fewer nodes than replicas
# the rest stay pending, and `swarmd service ps places_single --no-trunc` says why.
# `nowhere` stays pending until a node gets the label: `swarmd node update --label-add disk=ssd NODE1`.

version: "3.8"

x-sleeper: &sleeper
  image: busybox
  command: ["sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait"]

services:
  front:
    <<: *sleeper
    deploy:
      replicas: 4
      placement:
        preferences:
          - spread: node.labels.zone

  control:
    <<: *sleeper
    deploy:
      placement:
        constraints:
          - node.role == manager

  single:
    <<: *sleeper
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1

  nowhere:
    <<: *sleeper
    deploy:
      placement:
        constraints:
          - node.labels.disk == ssd
