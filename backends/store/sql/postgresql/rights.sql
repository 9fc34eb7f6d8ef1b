-- The roles with a grant on a table or column, other than the owner and this session's. They must also get into the
-- schema, and past row-level security. ?1 is the tables' prefix.
-- name: other_roles
SELECT DISTINCT coalesce(r.rolname::text, 'PUBLIC')
FROM pg_class c
CROSS JOIN LATERAL (
    SELECT grantee FROM aclexplode(c.relacl)
    UNION SELECT grantee FROM pg_attribute, aclexplode(attacl) WHERE attrelid = c.oid) AS g
LEFT JOIN pg_roles r ON r.oid = g.grantee
WHERE c.relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = 'callboard_store'::regclass)
    AND c.relkind = 'r' AND starts_with(c.relname::text, ?1::text) AND g.grantee <> c.relowner
    AND (r.oid IS NULL
        OR r.rolname NOT IN (current_user, session_user) AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE'))
    AND (NOT c.relrowsecurity OR r.rolbypassrls OR EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid))
