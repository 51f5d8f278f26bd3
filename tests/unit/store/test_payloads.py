"""Secrets and configs in the store: what a name leads to, and who uses what."""

from typing import get_args

import msgspec
import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.errors import WireError
from swarmd.model.ids import SecretID, Version
from swarmd.model.payload import seal, unseal
from swarmd.model.service import StoredSpec
from swarmd.model.spec import ConfigReference, SecretReference
from swarmd.raft.keys import parted, put_back
from swarmd.store.apply import apply, restore, snapshot
from swarmd.store.entry import Delete, Kind, Put, PutConfig, PutSecret, PutSpec, decode
from swarmd.store.rows import ROW_OF, ROW_OF_PUT
from swarmd.store.tables import Tables
from tests.unit.store.helpers.payloads import KEY, config, secret
from tests.unit.store.records import command, entry, stored


def naming(version: int, *, secrets: str = "", configs: str = "") -> StoredSpec:
    """A spec of service s1 that names them."""
    spec = stored("s1", version)
    container = spec.spec.task_template.container_spec
    container = msgspec.structs.replace(
        container,
        secrets=tuple(SecretReference(secret_id=i) for i in secrets.split()),
        configs=tuple(ConfigReference(config_id=i) for i in configs.split()),
    )
    template = msgspec.structs.replace(spec.spec.task_template, container_spec=container)
    return msgspec.structs.replace(
        spec, spec=msgspec.structs.replace(spec.spec, task_template=template)
    )


def tables_with(*puts: Put) -> Tables:
    tables = Tables()
    apply(tables, Version(1), entry(*puts))
    return tables


def test_every_kind_has_its_row() -> None:
    assert set(ROW_OF) == set(Kind)
    assert set(ROW_OF_PUT) == set(get_args(Put))


def test_a_name_leads_to_the_newest_revision_in_whatever_order_they_come() -> None:
    tables = tables_with(
        PutSecret(record=secret("new", revision=2)), PutSecret(record=secret("old"))
    )
    assert tables.id_by_name("secret", "PW") == "new"
    assert tables.newest(tables.secrets()[SecretID("old")]).id == "new"
    assert set(tables.revisions(secret("old"))) == {"old", "new"}


def test_a_secret_and_a_config_may_have_one_name() -> None:
    tables = tables_with(PutSecret(record=secret("s", "x")), PutConfig(record=config("c", "x")))
    assert (tables.id_by_name("secret", "x"), tables.id_by_name("config", "x")) == ("s", "c")


def test_a_name_is_free_again_when_its_last_revision_is_gone() -> None:
    tables = tables_with(PutConfig(record=config("a")), PutConfig(record=config("b", revision=2)))
    apply(tables, Version(2), entry(Delete(kind=Kind.CONFIG, id="b")))
    assert tables.id_by_name("config", "site") == "a"
    apply(tables, Version(3), entry(Delete(kind=Kind.CONFIG, id="a")))
    assert tables.id_by_name("config", "site") is None
    assert not tables.revisions(config("a"))


def test_the_users_of_a_secret_are_indexed_until_their_spec_is_deleted() -> None:
    tables = tables_with(
        PutSpec(record=naming(1, secrets="a b", configs="c")),
        PutSpec(record=naming(2, secrets="b")),
    )
    assert [list(tables.users(i)) for i in "abc"] == [
        [("s1", 1)],
        [("s1", 1), ("s1", 2)],
        [("s1", 1)],
    ]
    view = tables.view()
    apply(tables, Version(2), entry(Delete(kind=Kind.SPEC, id="s1/1")))
    assert [list(tables.users(i)) for i in "abc"] == [[], [("s1", 2)], []]
    assert list(view.users("a")) == [("s1", 1)], "a view does not change"


def test_a_snapshot_includes_secrets_configs_and_their_indexes() -> None:
    tables = tables_with(
        PutSecret(record=secret("a")),
        PutSecret(record=secret("b", revision=2)),
        PutConfig(record=config("c")),
        PutSpec(record=naming(1, secrets="a", configs="c")),
    )
    again = restore(list(snapshot(tables.view())))
    assert again.secrets() == tables.secrets()
    assert again.configs() == tables.configs()
    assert again.id_by_name("secret", "pw") == "b"
    assert list(again.users("a")) == [("s1", 1)]


def test_ten_thousand_configs_that_come_and_go_leave_nothing() -> None:
    tables = Tables()
    for number in range(10_000):
        apply(
            tables, Version(number + 1), entry(PutConfig(record=config(f"c{number}", f"n{number}")))
        )
        apply(tables, Version(number + 1), entry(Delete(kind=Kind.CONFIG, id=f"c{number}")))
    empty = vars(Tables())
    left = {name for name, value in vars(tables).items() if value != empty[name]}
    assert left == {"index", "time"}


def test_no_repr_shows_what_is_secret() -> None:
    change = PutSecret(record=secret("a"))
    assert "sealed" not in repr(change)
    assert "own key" not in repr(change)


def test_a_leader_that_lost_a_key_does_not_take_it_from_the_others() -> None:
    """It was started on a part of its files, and somebody changes a label."""
    tables = tables_with(PutSecret(record=secret("a")))
    apply(
        tables, Version(2), entry(PutSecret(record=msgspec.structs.replace(secret("a"), key=b"")))
    )
    assert tables.secrets()[SecretID("a")].key == KEY


def test_payloads_go_through_the_log_with_their_keys_stored_separately() -> None:
    one = entry(PutSecret(record=secret("a")), PutConfig(record=config("c")))
    assert decode(command(one)) == (one,)
    keys, body = parted(command(one))
    assert keys == {"a": KEY}
    assert KEY not in body


def test_a_secret_whose_key_was_destroyed_is_read_without_it() -> None:
    one = entry(PutSecret(record=secret("a")))
    for kept in (put_back(command(one), {}), parted(command(one))[1]):
        (read,) = decode(kept)
        assert read.changes == (PutSecret(record=msgspec.structs.replace(secret("a"), key=b"")),)


def test_a_secret_decrypts_only_with_its_own_key() -> None:
    crypto = X509Crypto()
    keys = [bytes([n]) * 32 for n in (1, 2)]
    sealed = seal(crypto, keys[0], b"s3cret")
    assert b"s3cret" not in sealed
    mine = msgspec.structs.replace(secret("a"), sealed=sealed, key=keys[0])
    assert unseal(crypto, mine) == b"s3cret"
    for key in (keys[1], b""):
        with pytest.raises(WireError):
            unseal(crypto, msgspec.structs.replace(mine, key=key))
