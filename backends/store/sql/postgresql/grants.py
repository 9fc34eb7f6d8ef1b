"""The revocation of grants to the roles that Supabase and other hosts of PostgREST serve to every browser.

Their default privileges give these roles each new table. Whoever can write a store's tables can run any job.
"""

from __future__ import annotations

import re
from typing import Final

from callboard.backends.store.sql.creation import schema_text
from callboard.backends.store.sql.statements import PREFIX, named

_CREATED: Final = re.compile(rf"^CREATE (?:TABLE|SEQUENCE) {PREFIX}(\w+)", re.MULTILINE)
# Objects are found by their whole names, since an application's tables may begin with the same prefix. The owner and
# the connected role keep their rights, without which they could not use the store.
_REVOCATIONS: Final = """\
WITH named AS (SELECT to_regclass(name) AS oid FROM unnest(ARRAY[{names}]) AS name),
ours AS (
    SELECT oid FROM named
    UNION SELECT objid FROM pg_depend JOIN named ON refobjid = named.oid -- the sequences of identity columns
    WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype = 'i')
SELECT DISTINCT 'REVOKE ALL ON ' || c.relnamespace::regnamespace || '.' || quote_ident(c.relname)
    || ' FROM ' || quote_ident(r.rolname)
FROM ours JOIN pg_class c USING (oid)
CROSS JOIN LATERAL (
    SELECT grantee FROM aclexplode(c.relacl)
    UNION SELECT grantee FROM pg_attribute, aclexplode(attacl) WHERE attrelid = c.oid AND NOT attisdropped) AS g
JOIN pg_roles r ON r.oid = g.grantee
WHERE r.rolname IN ('anon', 'authenticated') AND r.oid <> c.relowner AND r.rolname <> current_user
ORDER BY 1"""


def revocations_query(prefix: str = PREFIX, schema: str = "") -> str:
    """Return a query for the REVOKE statements that a store's tables and sequences need."""
    names = [f"'{named(prefix, schema)}{name}'" for name in _CREATED.findall(schema_text("postgresql"))]
    return _REVOCATIONS.format(names=", ".join(names))


def revocation_block(prefix: str = PREFIX, schema: str = "") -> str:
    """Return one statement that runs those revocations, for a script that creates the tables first."""
    return (
        "DO $$ DECLARE revocation text; BEGIN FOR revocation IN\n"
        f"{revocations_query(prefix, schema)}\n"
        "LOOP EXECUTE revocation; END LOOP; END $$"
    )
