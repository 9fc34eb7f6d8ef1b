-- callboard's tables on SQLite.

-- One row. It fences the leader's acts (epoch, owner), counts tokens (seq) and anchors the store's clock (boot_id and
-- what follows). schema_version is the oldest version that may work here: each transaction reads it.
CREATE TABLE callboard_store (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    schema_version INTEGER NOT NULL,
    store_id TEXT NOT NULL,
    epoch INTEGER NOT NULL, owner TEXT NOT NULL,
    cluster_id TEXT NOT NULL, backend TEXT NOT NULL, term_number INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    waiting INTEGER NOT NULL,
    boot_id TEXT NOT NULL, boot_s REAL NOT NULL, wall_s REAL NOT NULL,
    step_s REAL, step_since_s REAL NOT NULL
) STRICT;
INSERT INTO callboard_store VALUES (1, {needs}, lower(hex(randomblob(16))), 0, '', '', '', 0, 0, 0, 'none', 0, 0, NULL, 0);

-- States: 0 delayed, 1 ready, 2 assigned, 3 running, 4 completed, 5 failed, 6 cancelled, 7 forgotten.
CREATE TABLE callboard_jobs (
    n INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    queue TEXT NOT NULL,
    state INTEGER NOT NULL CHECK (state BETWEEN 0 AND 7),
    step INTEGER NOT NULL DEFAULT 0 CHECK (step BETWEEN 0 AND 1),
    losses INTEGER NOT NULL DEFAULT 0,
    attempts INTEGER NOT NULL DEFAULT 0,
    epoch INTEGER, seq INTEGER,
    session INTEGER,
    outcome INTEGER,
    cancel INTEGER NOT NULL DEFAULT 0,
    has_failed_hook INTEGER NOT NULL,
    priority INTEGER NOT NULL,
    rank INTEGER NOT NULL,
    due_ms INTEGER NOT NULL,
    pushed_ms INTEGER NOT NULL,
    finished_ms INTEGER,
    name TEXT NOT NULL,
    max_attempts INTEGER,
    timeout_s REAL,
    backoff BLOB CHECK (backoff IS NULL OR length(backoff) = 32),
    unique_key TEXT,
    body BLOB NOT NULL,
    error BLOB,
    doubts INTEGER NOT NULL DEFAULT 0,
    once INTEGER NOT NULL DEFAULT 0,
    unique_until INTEGER NOT NULL DEFAULT 1,
    expires_ms INTEGER,
    result_ttl_ms INTEGER NOT NULL DEFAULT 3600000,
    assigned_ms INTEGER, taken_ms INTEGER, started_ms INTEGER,
    node TEXT,
    awaited INTEGER NOT NULL DEFAULT 0,
    progress_fraction REAL, progress_message TEXT, progress_ms INTEGER,
    result_until_ms INTEGER, result BLOB,
    history BLOB,
    remembered BLOB
) STRICT;
-- Partial indexes keep each hot path as small as what waits on it. Statements name them (INDEXED BY).
CREATE INDEX callboard_jobs_ready ON callboard_jobs (queue, rank) WHERE state = 1 AND losses < 2;
CREATE INDEX callboard_jobs_isolated ON callboard_jobs (queue, rank) WHERE state = 1 AND losses >= 2;
CREATE INDEX callboard_jobs_delayed ON callboard_jobs (due_ms) WHERE state = 0;
CREATE INDEX callboard_jobs_held ON callboard_jobs (session, state) WHERE state IN (2, 3);
CREATE INDEX callboard_jobs_over ON callboard_jobs (state, finished_ms) WHERE state >= 4;
CREATE INDEX callboard_jobs_alone ON callboard_jobs (session) WHERE state IN (2, 3) AND losses >= 2;
CREATE INDEX callboard_jobs_expires ON callboard_jobs (expires_ms)
    WHERE expires_ms IS NOT NULL AND state IN (0, 1) AND step = 0;
CREATE INDEX callboard_jobs_results ON callboard_jobs (result_until_ms) WHERE result IS NOT NULL;

-- Which job holds a unique key: the primary key decides a race.
CREATE TABLE callboard_keys (unique_key TEXT PRIMARY KEY, id TEXT NOT NULL, until_ms INTEGER) STRICT, WITHOUT ROWID;
CREATE INDEX callboard_keys_until ON callboard_keys (until_ms) WHERE until_ms IS NOT NULL;

-- A queue's counters and settings.
CREATE TABLE callboard_queues (
    queue TEXT PRIMARY KEY,
    delayed INTEGER NOT NULL DEFAULT 0,
    ready INTEGER NOT NULL DEFAULT 0,
    assigned INTEGER NOT NULL DEFAULT 0,
    running INTEGER NOT NULL DEFAULT 0,
    failed INTEGER NOT NULL DEFAULT 0,
    finished INTEGER NOT NULL DEFAULT 0,
    completed INTEGER NOT NULL DEFAULT 0,
    cancelled INTEGER NOT NULL DEFAULT 0,
    paused INTEGER NOT NULL DEFAULT 0,
    idle INTEGER NOT NULL DEFAULT 1,
    aging_ms INTEGER,
    max_depth INTEGER
) STRICT, WITHOUT ROWID;

-- A node's time at work; each beat raises its counter. known: the jobs that its app defines.
CREATE TABLE callboard_sessions (
    session INTEGER PRIMARY KEY AUTOINCREMENT,
    node TEXT NOT NULL, boot_id TEXT NOT NULL, host TEXT NOT NULL, pid INTEGER NOT NULL, version TEXT NOT NULL,
    socket TEXT NOT NULL, started_ms INTEGER NOT NULL,
    counter INTEGER NOT NULL, ttl_s REAL NOT NULL, alone INTEGER NOT NULL DEFAULT 0,
    opened_ms INTEGER NOT NULL, ended_ms INTEGER, ended_reason TEXT,
    known TEXT
) STRICT;
CREATE UNIQUE INDEX callboard_sessions_live ON callboard_sessions (node) WHERE ended_ms IS NULL;

-- A session's slots, and the queues that they serve.
CREATE TABLE callboard_pools (
    session INTEGER NOT NULL, pool TEXT NOT NULL, position INTEGER NOT NULL,
    queues TEXT NOT NULL, slots INTEGER NOT NULL, capacity INTEGER NOT NULL,
    PRIMARY KEY (session, pool)
) STRICT, WITHOUT ROWID;

-- How many jobs of each queue a session has.
CREATE TABLE callboard_held (
    session INTEGER NOT NULL, queue TEXT NOT NULL, held INTEGER NOT NULL,
    PRIMARY KEY (session, queue)
) STRICT, WITHOUT ROWID;

-- What the leader has yet to hear of workflows and limits.
CREATE TABLE callboard_news (
    n INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL, state INTEGER NOT NULL, data BLOB
) STRICT;

-- Rows beside the jobs, for all that few jobs need: limits, workflows, cron, the cluster. The key begins with the id and
-- the index with the kind, so that no planner takes one for the other.
CREATE TABLE callboard_notes (
    kind TEXT NOT NULL, id TEXT NOT NULL, version INTEGER NOT NULL, line TEXT NOT NULL, place INTEGER NOT NULL,
    data BLOB NOT NULL,
    PRIMARY KEY (id, kind)
) STRICT;
CREATE INDEX callboard_notes_line ON callboard_notes (kind, line, place, id);

-- The version of these tables.
CREATE TABLE callboard_schema (version_num VARCHAR(32) NOT NULL PRIMARY KEY);
INSERT INTO callboard_schema VALUES ('{version}');
