"""Each key of a file is told once: taken, moved or left out."""

from swarmd.compose import load
from swarmd.compose.check import checked

FILE = """\
name: shop
services:
  web:
    image: nginx
    build: .
    mem_limit: 512m
    env_file: []
    networks: {front: {priority: 5}}
  db:
    image: postgres
    restart: always
    deploy: {restart_policy: {condition: any}}
  debug: {image: busybox, profiles: [debug]}
networks:
  front: {driver: bridge, attachable: true}
volumes:
  data:
"""


def said(text: str) -> str:
    return "\n".join(str(part) for part in checked(load([("c.yml", text)], {})))


def test_each_key_is_taken_moved_or_left_out() -> None:
    assert (
        said(FILE)
        == """\
service web
  taken     image, networks
  moved     mem_limit → deploy.resources.limits.memory
  moved     env_file → environment
  left out  build: images are built only with `stack deploy --build` (c.yml:5)
  left out  networks.front.priority: networks are joined in the order of their names (c.yml:8)
service db
  taken     image, deploy
  left out  restart: deploy.restart_policy is given (c.yml:11)
service debug
  left out  deployed only with --profile NAME (c.yml:13)
network front
  taken     attachable
  left out  networks.front.driver: an overlay network is made, which spans all hosts (c.yml:15)
volume data
file
  left out  name: the stack is named on the command line (c.yml:1)"""
    )
