-- The other users and roles with a grant on the database or its tables, whose prefix is the parameter. The views of
-- information_schema would leave them out silently for a user who may not read this.
-- name: other_roles
SELECT DISTINCT CAST(name AS CHAR) FROM (
    SELECT User AS name FROM mysql.db WHERE database() LIKE Db
    UNION SELECT User FROM mysql.tables_priv WHERE Db = database() AND instr(CAST(Table_name AS CHAR), ?) = 1) AS grants
WHERE name <> substring_index(current_user(), '@', 1)
