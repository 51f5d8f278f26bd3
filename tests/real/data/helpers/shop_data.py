"""The helpers of `test_shop_data` that other tests use too."""

#: As in docs/reference/backups.md.
DUMP = "pg_dump -U shop --clean --if-exists shop"
LOAD = (
    "sh -c 'until pg_isready -qh 127.0.0.1; do sleep 1; done; psql -U shop -v ON_ERROR_STOP=1 shop'"
)
