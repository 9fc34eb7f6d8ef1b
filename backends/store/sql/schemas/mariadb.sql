-- callboard's tables on MariaDB. Each statement commits by itself, so each may be run again; the version comes last.
-- Texts are compared byte by byte, blanks at their end too.

-- One row. It fences the leader's acts (epoch, owner). schema_version is the oldest version that may work here: each
-- transaction reads it.
CREATE TABLE IF NOT EXISTS callboard_store (
    one INT PRIMARY KEY CHECK (one = 1),
    schema_version INT NOT NULL,
    store_id VARCHAR(255) NOT NULL,
    epoch BIGINT NOT NULL, owner VARCHAR(255) NOT NULL,
    cluster_id VARCHAR(255) NOT NULL, backend VARCHAR(255) NOT NULL, term_number BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
INSERT IGNORE INTO callboard_store VALUES (1, {needs}, lower(hex(random_bytes(16))), 0, '', '', '', 0);

-- The last token, and whether the leader waits for a ring: apart from the row that fences it.
CREATE TABLE IF NOT EXISTS callboard_tokens (
    one INT PRIMARY KEY CHECK (one = 1), seq BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
INSERT IGNORE INTO callboard_tokens VALUES (1, 0);
CREATE TABLE IF NOT EXISTS callboard_bell (
    one INT PRIMARY KEY CHECK (one = 1), waiting INT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
INSERT IGNORE INTO callboard_bell VALUES (1, 0);

-- Rings: hints that are read every few milliseconds. None of it need outlive the server.
CREATE TABLE IF NOT EXISTS callboard_bells (
    topic VARCHAR(64) PRIMARY KEY,
    rung BIGINT UNSIGNED NOT NULL,
    sender VARCHAR(16) NOT NULL,
    rung_s BIGINT NOT NULL
) ENGINE = MEMORY CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- States: 0 delayed, 1 ready, 2 assigned, 3 running, 4 completed, 5 failed, 6 cancelled, 7 forgotten.
-- MariaDB has no partial indexes, and each index that an act changes costs as much as the row. So one index does for all
-- that is looked for by state, on generated columns: phase is the state (-1: ready, and must run alone), lane is the
-- queue of a ready job, place what counts in that state: its rank, when it is due, its session, or when it ended.
CREATE TABLE IF NOT EXISTS callboard_jobs (
    n BIGINT AUTO_INCREMENT PRIMARY KEY,
    id VARCHAR(255) NOT NULL,
    queue VARCHAR(255) NOT NULL,
    state TINYINT NOT NULL CHECK (state BETWEEN 0 AND 7),
    step TINYINT NOT NULL DEFAULT 0 CHECK (step BETWEEN 0 AND 1),
    losses BIGINT NOT NULL DEFAULT 0,
    attempts BIGINT NOT NULL DEFAULT 0,
    epoch BIGINT, seq BIGINT,
    session BIGINT,
    outcome TINYINT,
    cancel TINYINT NOT NULL DEFAULT 0,
    has_failed_hook TINYINT NOT NULL,
    priority BIGINT NOT NULL,
    rank BIGINT NOT NULL,
    due_ms BIGINT NOT NULL,
    pushed_ms BIGINT NOT NULL,
    finished_ms BIGINT,
    name VARCHAR(255) NOT NULL,
    max_attempts BIGINT,
    timeout_s DOUBLE,
    backoff VARBINARY(32) CHECK (backoff IS NULL OR length(backoff) = 32),
    unique_key VARCHAR(255),
    body LONGBLOB NOT NULL,
    error LONGBLOB,
    phase TINYINT AS (IF(state = 1 AND losses >= 2, -1, state)) PERSISTENT,
    lane VARCHAR(255) AS (IF(state = 1, queue, '')) PERSISTENT,
    place BIGINT AS (CASE state WHEN 0 THEN due_ms WHEN 1 THEN rank WHEN 2 THEN session WHEN 3 THEN session
        ELSE finished_ms END) PERSISTENT,
    doubts BIGINT NOT NULL DEFAULT 0,
    once TINYINT NOT NULL DEFAULT 0,
    unique_until TINYINT NOT NULL DEFAULT 1,
    expires_ms BIGINT,
    result_ttl_ms BIGINT NOT NULL DEFAULT 3600000,
    assigned_ms BIGINT, taken_ms BIGINT, started_ms BIGINT,
    node VARCHAR(255),
    awaited TINYINT NOT NULL DEFAULT 0,
    progress_fraction DOUBLE, progress_message TEXT, progress_ms BIGINT,
    result_until_ms BIGINT, result LONGBLOB,
    history LONGBLOB,
    expiring_ms BIGINT AS (IF(state IN (0, 1) AND step = 0, expires_ms, NULL)) PERSISTENT,
    kept_until_ms BIGINT AS (IF(result IS NULL, NULL, result_until_ms)) PERSISTENT,
    remembered LONGBLOB,
    given BIGINT,
    UNIQUE INDEX callboard_jobs_id (id),
    INDEX callboard_jobs_work (phase, lane, place),
    INDEX callboard_jobs_expires (expiring_ms),
    INDEX callboard_jobs_results (kept_until_ms)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- Which job holds a unique key: the primary key decides a race.
CREATE TABLE IF NOT EXISTS callboard_keys (
    unique_key VARCHAR(255) PRIMARY KEY, id VARCHAR(255) NOT NULL, until_ms BIGINT,
    INDEX callboard_keys_until (until_ms)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- A queue's settings. standing: the order that a waiting leader has left for the next push.
CREATE TABLE IF NOT EXISTS callboard_queues (
    queue VARCHAR(255) PRIMARY KEY,
    paused TINYINT NOT NULL DEFAULT 0,
    idle TINYINT NOT NULL DEFAULT 1,
    aging_ms BIGINT,
    max_depth BIGINT,
    standing VARCHAR(1000)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- A queue's counters, spread over rows so that those who push do not wait for each other.
CREATE TABLE IF NOT EXISTS callboard_counts (
    queue VARCHAR(255) NOT NULL, shard INT NOT NULL,
    `delayed` BIGINT NOT NULL, ready BIGINT NOT NULL, assigned BIGINT NOT NULL, running BIGINT NOT NULL,
    failed BIGINT NOT NULL, finished BIGINT NOT NULL, completed BIGINT NOT NULL, cancelled BIGINT NOT NULL,
    PRIMARY KEY (queue, shard)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- A node's time at work; each beat raises its counter. known: the jobs that its app defines.
CREATE TABLE IF NOT EXISTS callboard_sessions (
    session BIGINT AUTO_INCREMENT PRIMARY KEY,
    node VARCHAR(255) NOT NULL, boot_id VARCHAR(255) NOT NULL, host VARCHAR(255) NOT NULL, pid BIGINT NOT NULL,
    version VARCHAR(255) NOT NULL, socket VARCHAR(255) NOT NULL, started_ms BIGINT NOT NULL,
    counter BIGINT NOT NULL, ttl_s DOUBLE NOT NULL,
    opened_ms BIGINT NOT NULL, ended_ms BIGINT, ended_reason VARCHAR(255),
    live_node VARCHAR(255) AS (IF(ended_ms IS NULL, node, NULL)) PERSISTENT,
    known LONGTEXT,
    heard_ms BIGINT,
    UNIQUE INDEX callboard_sessions_live (live_node),
    INDEX callboard_sessions_ended (ended_ms)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- A session's slots, and the queues that they serve.
CREATE TABLE IF NOT EXISTS callboard_pools (
    session BIGINT NOT NULL, pool VARCHAR(255) NOT NULL, position INT NOT NULL,
    queues LONGTEXT NOT NULL, slots BIGINT NOT NULL, capacity BIGINT NOT NULL,
    PRIMARY KEY (session, pool)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- How many jobs of each queue a session has: what it got and what it gave back are two rows.
CREATE TABLE IF NOT EXISTS callboard_held (
    session BIGINT NOT NULL, queue VARCHAR(255) NOT NULL, side INT NOT NULL, held BIGINT NOT NULL,
    PRIMARY KEY (session, queue, side)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- What the leader has yet to hear of workflows and limits.
CREATE TABLE IF NOT EXISTS callboard_news (
    n BIGINT AUTO_INCREMENT PRIMARY KEY, id VARCHAR(255) NOT NULL, state TINYINT NOT NULL, data LONGBLOB
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- Rows beside the jobs, for all that few jobs need: limits, workflows, cron, the cluster. The key begins with the id and
-- the index with the kind, so that no planner takes one for the other.
CREATE TABLE IF NOT EXISTS callboard_notes (
    kind VARCHAR(32) NOT NULL, id VARCHAR(400) NOT NULL, version BIGINT NOT NULL,
    line VARCHAR(255) NOT NULL, place BIGINT NOT NULL, data LONGBLOB NOT NULL,
    PRIMARY KEY (id, kind),
    INDEX callboard_notes_line (kind, line, place, id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- The version of these tables.
CREATE TABLE IF NOT EXISTS callboard_schema (
    version_num VARCHAR(32) NOT NULL PRIMARY KEY
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
INSERT IGNORE INTO callboard_schema VALUES ('{version}');
