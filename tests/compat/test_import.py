"""A stack that is imported from Docker's swarm has the same specs on swarmd."""

from pathlib import Path

import pytest

from tests.compat.twins import Twins

pytestmark = pytest.mark.real

_DEPLOY = "stack deploy -d --resolve-image never -c"
_STACK = """
version: "3.13"
services:
  a:
    image: busybox:latest
    entrypoint: [sh, -c]
    command: ["echo $$HOME"]
    environment: {SLOT: "{{.Task.Slot}}", FLAG: "yes"}
    extra_hosts: ["far:192.0.2.1"]
    ulimits: {nofile: {soft: 100, hard: 200}}
    healthcheck: {test: "true", interval: 90s}
    logging: {driver: json-file, options: {max-size: 1m}}
    ports: ["8093:80/udp"]
    networks: {back: {aliases: [other]}}
    volumes: ["data:/data", "/etc:/host:ro", {type: tmpfs, target: /t, tmpfs: {size: 4096}}]
    configs: [{source: page, target: /page, mode: 0400}]
    secrets: [moved]
    deploy:
      replicas: 0
      labels: {team: blue}
      resources: {limits: {cpus: "0.5", memory: 64M}}
      update_config: {parallelism: 0, order: start-first}
      restart_policy: {condition: on-failure, delay: 0s}
      placement: {preferences: [{spread: node.labels.rack}]}
  b:
    image: busybox:latest
    networks: [host]
    deploy: {mode: global, placement: {constraints: [node.labels.none==1]}}
networks: {back: {attachable: true}, host: {external: true}}
volumes: {data: {}}
configs: {page: {file: ./im.yml}}
secrets: {moved: {external: true}}
"""


def test_an_imported_stack_has_the_same_specs(twins: Twins, tmp_path: Path) -> None:
    ours, reference = twins
    twins.write("im.yml", _STACK)
    file = tmp_path / "imported.yml"
    try:
        for twin in twins:
            twin.ok("secret create moved im.yml")
        reference.ok(f"{_DEPLOY} im.yml im")
        done = ours.swarmd(f"import --swarm --engine {reference.url} --stack im -o {file}")
        assert file.exists(), done
        assert "swarmd secret create moved FILE" in file.read_text()
        done = ours.swarmd(f"{_DEPLOY} {file} im")
        specs = [twin.specs("im_") for twin in twins]
        assert specs[0].keys() == {"im_a", "im_b", "im_back"}, done
        for found in specs:
            container = found["im_a"]["TaskTemplate"]["ContainerSpec"]
            container["Secrets"][0].pop("SecretID", None)
            container["Configs"][0].pop("ConfigID", None)
        assert specs[0] == specs[1]
        data = "config inspect -f '{{json .Spec.Data}}' im_page"
        assert ours.ok(data) == reference.ok(data)
    finally:
        for twin in twins:
            twin.docker("stack rm im")
            twin.docker("secret rm moved")
        twins.each(lambda twin: twin.settle(lambda: not twin.specs("im_")))
