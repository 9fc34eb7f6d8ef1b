-- The other users and roles with a grant on the database or its tables, whose prefix is the parameter. The views of
-- information_schema would leave them out silently for a user who may not read this.
-- A grant's pattern escapes by a backslash, which MySQL's LIKE ignores in this session's sql_mode.
-- name: other_roles
SELECT DISTINCT CAST(name AS CHAR) FROM (
    SELECT User AS name FROM mysql.db WHERE database() LIKE replace(Db, char(92 USING ascii), '|') ESCAPE '|'
    UNION SELECT User FROM mysql.tables_priv WHERE Db = database() AND instr(CAST(Table_name AS CHAR), ?) = 1) AS grants
WHERE name <> substring_index(current_user(), '@', 1)
