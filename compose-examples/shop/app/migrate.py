"""Applies the migrations that the database lacks: all of them, or none."""

import logging

from database import MIGRATIONS, transaction

logging.basicConfig(level=logging.INFO, format="%(message)s")
log = logging.getLogger("migrate")

with transaction() as sql:
    sql.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
    for file in MIGRATIONS:
        sql.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", [file.stem])
        if sql.rowcount:
            log.info("applying %s", file.name)
            sql.execute(file.read_text())
log.info("the schema is %s", MIGRATIONS[-1].stem)
