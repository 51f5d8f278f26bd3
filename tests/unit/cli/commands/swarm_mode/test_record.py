"""The record of a take-over stays readable, since the way back is open across upgrades."""

import json

import msgspec
import pytest

from swarmd.cli.commands.swarm_mode._back_plan import take_fingerprints
from swarmd.cli.commands.swarm_mode._record import choose_record, digest_key, parse_record
from swarmd.errors import StateError
from tests.unit.cli.commands.swarm_mode.helpers.listed import bind, list_places, volume

KEY = "SWMKEY-1-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8"
#: As managers have it on their disks.  Never edit it: a new format gets a literal of its own.
FORMAT_1 = r"""{
 "format": 1,
 "sequence": 5,
 "stage": "moved",
 "swarm_id": "swarm00000000000000000000",
 "key_digest": "0418ce2ed4005820364bebe58d454e5b7d39f77639fa30b0a0b53feace122499",
 "expires_at": 1780099200,
 "data_path_port": 4789,
 "nodes": [
  {
   "id": "h100000000000000000000000",
   "hostname": "h1",
   "login": "root@h1",
   "is_manager": true,
   "availability": "active",
   "engine_root": "/var/lib/docker"
  },
  {
   "id": "h200000000000000000000000",
   "hostname": "h2",
   "login": "root@h2",
   "is_manager": false,
   "availability": "active",
   "engine_root": "/var/lib/docker"
  }
 ],
 "services": [
  {
   "id": "blogdb0000000000000000000",
   "name": "blog_db",
   "image": "app:1",
   "image_ids": ["sha256:app:1"],
   "has_data": true
  }
 ],
 "shutdowns": {
  "h100000000000000000000000": {
   "named_volumes": [],
   "grace_periods": {},
   "standalone": [],
   "socket_holders": []
  },
  "h200000000000000000000000": {
   "named_volumes": [
    {
     "anonymous_name": "anonymous-blog_db.1-h2/data",
     "name": "blog_at.db.data",
     "stack": "blog"
    }
   ],
   "grace_periods": {"blog_db.1.task0x0000000000000000000": 10},
   "standalone": ["portainer"],
   "socket_holders": ["portainer"]
  }
 },
 "placements": [
  {
   "service_id": "blogdb0000000000000000000",
   "replicas": 1,
   "node_ids": ["h200000000000000000000000"],
   "mounts": [
    {"Type": "volume", "Source": "files", "Target": "/files"},
    {
     "Type": "volume",
     "Source": "blog_at.db.data{{if ne .Task.Slot \"1\"}}..{{.Task.Slot}}{{end}}",
     "Target": "/data",
     "VolumeOptions": {"Labels": {"com.docker.stack.namespace": "blog"}}
    }
   ]
  }
 ],
 "running": {"blogdb0000000000000000000": 1},
 "fingerprints": {
  "the swarm's settings": "98557502c2ac923ba3abaad4bf5a69e2fbe6195a9699c160438d7aae3ccf1da9",
  "service blog_db": "ea93bb0902613007994e464522dd530dcadde087a34df61f0320bf8060eb7dea",
  "network ingress": "5f1d55217014c207a0805a611ed4a6ebec7233037e918cf5516f9ab7fcf1da79",
  "node h1": "79103c563a9ed39a69e1465ad01f059977bb89bc9d9d2b1c65a47cdd107e36ff",
  "node h2": "74a7dd326c7cb9453cd0bf0b610ee1b2706ddd67f99814e6264d09b53e023a68"
 }
}"""
STAGES = "pausing stopping forming starting moved halting leaving placing returned"


def add_database(swarm):
    swarm.add_service("blog_db", volume("files", "/files"))
    swarm.add_task("blog_db.1", "h2", anonymous=["/data"])
    swarm.add_container("h2", "portainer", Mounts=[{**bind("/var/run/docker.sock"), "RW": True}])
    swarm.remove_node("h3")


def is_part(stored, read):
    """Later versions may add fields."""
    if isinstance(stored, dict):
        return all(key in read and is_part(part, read[key]) for key, part in stored.items())
    if isinstance(stored, list):
        return len(stored) == len(read) and all(map(is_part, stored, read, strict=True))
    return stored == read


def test_each_field_of_format_1_is_read():
    record = parse_record(FORMAT_1, "root@h1")
    assert is_part(json.loads(FORMAT_1), msgspec.to_builtins(record))
    assert [node.login for node in record.managers] == ["root@h1"]


@pytest.mark.parametrize("stage", STAGES.split())
def test_each_stage_of_format_1_is_read(stage):
    assert parse_record(FORMAT_1.replace('"moved"', f'"{stage}"'), "root@h1").stage == stage


def test_format_1_knows_its_key_and_its_unchanged_objects(swarm):
    record = parse_record(FORMAT_1, "root@h1")
    assert record.key_digest == digest_key(KEY) != digest_key(KEY[:-1])
    assert digest_key("") == ""
    add_database(swarm)
    assert take_fingerprints(swarm.swarm, swarm.lists) == record.fingerprints


def test_format_1_leads_back(swarm):
    add_database(swarm)
    plan = swarm.plan_back(parse_record(FORMAT_1, "root@h1"))
    assert list(plan.refusals) == []
    assert list_places(plan.record) == {"blog_db": (1, ["h2"])}


def test_a_new_record_is_read_as_it_was_written_and_holds_no_payload(swarm):
    add_database(swarm)
    swarm.add_service("web", ContainerSpec={"Env": ["PASSWORD=hidden"]})
    swarm.add_payload("configs", "conf", Data="aGlkZGVu")
    record = swarm.move()
    text = msgspec.json.encode(record).decode()
    assert parse_record(text, "root@h1") == record
    assert "hidden" not in text
    assert "aGlkZGVu" not in text


@pytest.mark.parametrize("text", ["", "{}", "[]", FORMAT_1[:200]], ids=len)
def test_a_damaged_record_is_named_with_its_host(text):
    with pytest.raises(StateError, match=r"on root@h2 cannot be read .* from another manager"):
        parse_record(text, "root@h2")


def test_a_newer_format_asks_for_an_upgrade():
    with pytest.raises(StateError, match="upgrade this command"):
        parse_record(json.dumps(json.loads(FORMAT_1) | {"format": 99}), "root@h1")


def test_a_newer_format_may_have_other_stages():
    with pytest.raises(StateError, match="upgrade this command"):
        parse_record('{"format": 2, "stage": "new"}', "root@h1")


@pytest.mark.parametrize("keepers", [{}, {"keepers": "root@h1"}])
def test_a_worker_cannot_pass_for_the_keeper_of_a_record(keepers):
    planted = {"record": FORMAT_1, "keepers": "root@h2"}
    with pytest.raises(StateError, match="root@h2 has the record"):
        choose_record({"root@h1": keepers, "root@h2": planted})


def test_the_newest_record_of_the_managers_counts():
    keepers = {"keepers": "root@h1 root@h3"}
    newer = FORMAT_1.replace('"sequence": 5', '"sequence": 6')
    answers = {"root@h1": {"record": FORMAT_1}, "root@h2": {}, "root@h3": {"record": newer}}
    assert choose_record({login: keepers | one for login, one in answers.items()}).sequence == 6
    assert choose_record(dict.fromkeys(answers, keepers)) is None
