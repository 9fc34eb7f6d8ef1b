SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.callboard_bell (
    one integer NOT NULL,
    waiting integer NOT NULL,
    CONSTRAINT callboard_bell_one_check CHECK ((one = 1))
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_cluster (
    one integer NOT NULL,
    cluster_id text NOT NULL,
    number bigint NOT NULL,
    owner text NOT NULL,
    handle text NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL,
    lock_number bigint NOT NULL,
    members_version bigint NOT NULL,
    CONSTRAINT callboard_cluster_one_check CHECK ((one = 1))
)
WITH (fillfactor='10');
CREATE TABLE public.callboard_cluster_locks (
    name text NOT NULL COLLATE pg_catalog."C",
    holder text NOT NULL COLLATE pg_catalog."C",
    number bigint NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL
);
CREATE TABLE public.callboard_cluster_messages (
    n bigint NOT NULL,
    total bigint NOT NULL,
    sent_s double precision NOT NULL,
    body bytea NOT NULL
);
CREATE TABLE public.callboard_cluster_nodes (
    boot_id text NOT NULL COLLATE pg_catalog."C",
    node text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL,
    pid bigint NOT NULL,
    version text NOT NULL,
    socket text NOT NULL,
    started_ms bigint NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_cluster_sent (
    one integer NOT NULL,
    number bigint NOT NULL,
    total bigint NOT NULL,
    CONSTRAINT callboard_cluster_sent_one_check CHECK ((one = 1))
)
WITH (fillfactor='10');
CREATE TABLE public.callboard_counts (
    queue text NOT NULL COLLATE pg_catalog."C",
    shard integer NOT NULL,
    delayed bigint NOT NULL,
    ready bigint NOT NULL,
    assigned bigint NOT NULL,
    running bigint NOT NULL,
    failed bigint NOT NULL,
    finished bigint NOT NULL,
    completed bigint NOT NULL,
    cancelled bigint NOT NULL
)
WITH (fillfactor='20', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500');
CREATE TABLE public.callboard_desired (
    queue text NOT NULL COLLATE pg_catalog."C",
    node text NOT NULL COLLATE pg_catalog."C",
    slots integer NOT NULL,
    ordered bigint DEFAULT 0 NOT NULL
);
CREATE TABLE public.callboard_draining (
    node text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE public.callboard_held (
    session bigint NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    side integer NOT NULL,
    held bigint NOT NULL
)
WITH (fillfactor='20', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500');
CREATE TABLE public.callboard_jobs (
    n bigint NOT NULL,
    epoch bigint,
    seq bigint,
    session bigint,
    rank bigint NOT NULL,
    due_ms bigint NOT NULL,
    pushed_ms bigint NOT NULL,
    finished_ms bigint,
    timeout_s double precision,
    priority integer NOT NULL,
    losses integer DEFAULT 0 NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    max_attempts bigint,
    state smallint NOT NULL,
    step smallint DEFAULT 0 NOT NULL,
    outcome smallint,
    cancel smallint DEFAULT 0 NOT NULL,
    has_failed_hook smallint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    queue text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    unique_key text COLLATE pg_catalog."C",
    backoff bytea,
    body bytea NOT NULL,
    error bytea,
    doubts integer DEFAULT 0 NOT NULL,
    once smallint DEFAULT 0 NOT NULL,
    unique_until smallint DEFAULT 1 NOT NULL,
    awaited smallint DEFAULT 0 NOT NULL,
    expires_ms bigint,
    result_ttl_ms bigint DEFAULT 3600000 NOT NULL,
    assigned_ms bigint,
    taken_ms bigint,
    started_ms bigint,
    node text COLLATE pg_catalog."C",
    progress_fraction double precision,
    progress_message text,
    progress_ms bigint,
    result_until_ms bigint,
    result bytea,
    history bytea,
    CONSTRAINT callboard_jobs_backoff_check CHECK (((backoff IS NULL) OR (length(backoff) = 32))),
    CONSTRAINT callboard_jobs_state_check CHECK (((state >= 0) AND (state <= 7))),
    CONSTRAINT callboard_jobs_step_check CHECK (((step >= 0) AND (step <= 1)))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_cost_delay='0', autovacuum_analyze_scale_factor='0.05', autovacuum_analyze_threshold='5000');
CREATE SEQUENCE public.callboard_jobs_n
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.callboard_keys (
    unique_key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    until_ms bigint
);
CREATE TABLE public.callboard_pools (
    session bigint NOT NULL,
    pool text NOT NULL COLLATE pg_catalog."C",
    "position" integer NOT NULL,
    queues text NOT NULL,
    slots integer NOT NULL,
    capacity integer NOT NULL
);
CREATE TABLE public.callboard_queues (
    queue text NOT NULL COLLATE pg_catalog."C",
    paused integer DEFAULT 0 NOT NULL,
    idle integer DEFAULT 1 NOT NULL,
    aging_ms bigint,
    max_depth bigint
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_schedules (
    name text NOT NULL COLLATE pg_catalog."C",
    cron text NOT NULL,
    timezone text NOT NULL,
    missed text NOT NULL,
    window_s double precision NOT NULL,
    job bytea NOT NULL,
    last_tick_ms bigint NOT NULL,
    version bigint NOT NULL
);
CREATE TABLE public.callboard_schema (
    version_num character varying(32) NOT NULL
);
CREATE TABLE public.callboard_sessions (
    session bigint NOT NULL,
    started_ms bigint NOT NULL,
    counter bigint NOT NULL,
    ttl_s double precision NOT NULL,
    opened_ms bigint NOT NULL,
    ended_ms bigint,
    pid bigint NOT NULL,
    node text NOT NULL COLLATE pg_catalog."C",
    boot_id text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL,
    version text NOT NULL,
    socket text NOT NULL,
    ended_reason text,
    known text
)
WITH (fillfactor='50');
ALTER TABLE public.callboard_sessions ALTER COLUMN session ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME public.callboard_sessions_session_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE public.callboard_store (
    one integer NOT NULL,
    schema_version integer NOT NULL,
    store_id text NOT NULL,
    epoch bigint NOT NULL,
    owner text NOT NULL COLLATE pg_catalog."C",
    cluster_id text NOT NULL COLLATE pg_catalog."C",
    backend text NOT NULL COLLATE pg_catalog."C",
    term_number bigint NOT NULL,
    CONSTRAINT callboard_store_one_check CHECK ((one = 1))
)
WITH (fillfactor='50');
CREATE SEQUENCE public.callboard_tokens
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
INSERT INTO public.callboard_bell VALUES (1, 0);
INSERT INTO public.callboard_cluster VALUES (1, 'e5b975d8e5ef4f059f759ad47ee08425', 1, '4049d58df5c4136f', 'c593b09c659f754aab57d081c4bf9786', 1797905178.906568, 2, 0, 2);
INSERT INTO public.callboard_cluster_messages VALUES (1, 0, 1797905175.98383, '\x9401a0c400c4579ad9206535623937356438653565663466303539663735396164343765653038343235b7636c69656e742d35623365376636326537396530636130cf0006632f6b5aacb7a000a0cb00000000000000000001c403926480');
INSERT INTO public.callboard_cluster_messages VALUES (2, 94, 1797905179.249374, '\x9401a0c400c4579ad9206535623937356438653565663466303539663735396164343765653038343235b7636c69656e742d35623365376636326537396530636130cf0006632f6b8c8426a000a0cb00000000000000000001c403926480');
INSERT INTO public.callboard_cluster_messages VALUES (3, 188, 1797905183.91991, '\x9401a0c400c4579ad9206535623937356438653565663466303539663735396164343765653038343235b7636c69656e742d35623365376636326537396530636130cf0006632f6bd3ca67a000a0cb00000000000000000001c403926480');
INSERT INTO public.callboard_cluster_messages VALUES (4, 282, 1797905183.947507, '\x9401a0c400c4579ad9206535623937356438653565663466303539663735396164343765653038343235b7636c69656e742d35623365376636326537396530636130cf0006632f6bd4365da000a0cb00000000000000000001c403926480');
INSERT INTO public.callboard_cluster_messages VALUES (5, 376, 1797905183.996459, '\x9401a0c400c4579ad9206535623937356438653565663466303539663735396164343765653038343235b7636c69656e742d35623365376636326537396530636130cf0006632f6bd4f4cca000a0cb00000000000000000001c403926480');
INSERT INTO public.callboard_cluster_nodes VALUES ('4049d58df5c4136f', 'node-1', 'shop.example', 1781, '0.1.0', '/tmp/callboard-0/nodes/node-1-052586db013b.sock', 1797905174321, 1797905178.63495, 1);
INSERT INTO public.callboard_cluster_nodes VALUES ('d2afa3095767ac13', 'node-2', 'shop.example', 2094, '0.1.0', '/tmp/callboard-0/nodes/node-2-1228a83d77c2.sock', 1797905178271, 1797905178.896522, 1);
INSERT INTO public.callboard_cluster_sent VALUES (1, 5, 470);
INSERT INTO public.callboard_counts VALUES ('held', 6, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 4, 0, 1, 0, -1, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 11, 0, -2, 0, 2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 1, 0, 0, 0, -1, 1, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('nobody', 6, 0, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('nobody', 0, 0, -1, 0, 0, 0, 1, 0, 1);
INSERT INTO public.callboard_counts VALUES ('default', 11, 0, -2, 0, 0, 0, 2, 2, 0);
INSERT INTO public.callboard_counts VALUES ('default', 4, 1, -2, 0, 0, 1, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 0, 1, -1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('held', 0, 0, -2, 0, 2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('given', 4, 0, -2, 2, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 6, 2, 6, 0, 0, 0, 1, 0, 1);
INSERT INTO public.callboard_counts VALUES ('orders', 6, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('given', 31, 0, 0, -1, 0, 0, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('given', 6, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('ranks', 6, 0, 3, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('keys', 6, 0, 3, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('paused', 6, 0, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('bounded', 6, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_desired VALUES ('default', '*', 3, 1);
INSERT INTO public.callboard_desired VALUES ('orders', 'node-1', 2, 2);
INSERT INTO public.callboard_draining VALUES ('node-9');
INSERT INTO public.callboard_held VALUES (1, 'orders', 0, 2);
INSERT INTO public.callboard_held VALUES (1, 'orders', 1, -2);
INSERT INTO public.callboard_held VALUES (1, 'default', 0, 5);
INSERT INTO public.callboard_held VALUES (1, 'default', 1, -5);
INSERT INTO public.callboard_held VALUES (1, 'held', 0, 2);
INSERT INTO public.callboard_held VALUES (2, 'given', 1, -1);
INSERT INTO public.callboard_held VALUES (2, 'given', 0, 2);
INSERT INTO public.callboard_jobs VALUES (1, 1, 1, NULL, 1797905171882, 1797905171882, 1797905171882, 1797905175323, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'completed', 'default', 'add', NULL, NULL, '\x81a16182a16102a16203', NULL, 0, 0, 1, 0, NULL, 300000000000, 1797905175302, 1797905175302, NULL, 'node-1', NULL, NULL, NULL, 2097905175323, '\x920005', NULL);
INSERT INTO public.callboard_jobs VALUES (2, 1, 2, NULL, 1797905175359, 1797905175359, 1797905175359, 1797905175418, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'everything', 'default', 'echo', NULL, NULL, '\x83a16181a576616c75658aa46e6f6e65c0a3796573c3a5736d616c6cffa56c61726765cf8000000000000000a470617274cb3fb999999999999aa474657874b44772c3bcc39f652c20e4b896e7958c20f09f918ba56279746573c40200ffa46c697374920192029103a46469637481a361206281a13190a7696e7374616e74d7ff1d6f280069a3817fa16881a772657175657374a438623166a17492a3616c6ca57479706573', NULL, 0, 0, 1, 0, NULL, 300000000000, 1797905175383, 1797905175383, NULL, 'node-1', NULL, NULL, NULL, 2097905175418, '\x92008aa46e6f6e65c0a3796573c3a5736d616c6cffa56c61726765cf8000000000000000a470617274cb3fb999999999999aa474657874b44772c3bcc39f652c20e4b896e7958c20f09f918ba56279746573c40200ffa46c697374920192029103a46469637481a361206281a13190a7696e7374616e74d7ff1d6f280069a3817f', NULL);
INSERT INTO public.callboard_jobs VALUES (3, 1, 3, NULL, 1797905175391, 1797905175391, 1797905175391, 1797905175460, NULL, 0, 0, 1, 1, 5, 0, 2, 0, 0, 'failed', 'default', 'fail', NULL, NULL, '\x81a16181a474657874ac6e6f20737563682073686f70', '\x93aa56616c75654572726f72ac6e6f20737563682073686f70d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652032372c20696e206661696c0a2020202072616973652056616c75654572726f722874657874290a56616c75654572726f723a206e6f20737563682073686f700a', 0, 0, 1, 0, NULL, 3600000, 1797905175432, 1797905175432, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c4dc990103a66e6f64652d31cf000001a29b7fd388cf000001a29b7fd38800cf000001a29b7fd3a4a46661696cc4af93aa56616c75654572726f72ac6e6f20737563682073686f70d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652032372c20696e206661696c0a2020202072616973652056616c75654572726f722874657874290a56616c75654572726f723a206e6f20737563682073686f700a');
INSERT INTO public.callboard_jobs VALUES (5, 1, 4, NULL, 1797905235551, 1797905235551, 1797905175467, NULL, NULL, 0, 0, 1, 3, 0, 0, 1, 0, 0, 'retried', 'default', 'fail_once', NULL, '\x0000000000004e4000000000000000400000000000c082400000000000000000', '\x81a16181a474657874b1746865206c696e65207761732062757379', '\x93af436f6e6e656374696f6e4572726f72b1746865206c696e65207761732062757379d9a854726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652033332c20696e206661696c5f6f6e63650a20202020726169736520436f6e6e656374696f6e4572726f722874657874290a436f6e6e656374696f6e4572726f723a20746865206c696e652077617320627573790a', 0, 0, 1, 0, NULL, 3600000, 1797905175523, 1797905175523, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c4fb990104a66e6f64652d31cf000001a29b7fd3e3cf000001a29b7fd3e300cf000001a29b7fd3ffa57265747279c4cd93af436f6e6e656374696f6e4572726f72b1746865206c696e65207761732062757379d9a854726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652033332c20696e206661696c5f6f6e63650a20202020726169736520436f6e6e656374696f6e4572726f722874657874290a436f6e6e656374696f6e4572726f723a20746865206c696e652077617320627573790a');
INSERT INTO public.callboard_jobs VALUES (6, NULL, NULL, NULL, 1797908775505, 1797908775505, 1797905175505, 1797905175533, NULL, 0, 0, 0, NULL, 6, 0, NULL, 0, 0, 'cancelled', 'default', 'add', NULL, NULL, '\x81a16182a16100a16200', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (4, 1, 6, NULL, 1797905175573, 1797905175573, 1797905175420, 1797905175616, NULL, 0, 0, 1, 1, 5, 1, 0, 0, 1, 'failed-order', 'orders', 'Order', NULL, NULL, '\x81a16182a66e756d62657207a56974656d7390', '\x93ae5065726d616e656e744572726f72b36e6f7468696e6720776173206f726465726564d9d654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652036322c20696e2068616e646c650a2020202072616973652063616c6c626f6172642e5065726d616e656e744572726f7228226e6f7468696e6720776173206f72646572656422290a63616c6c626f6172642e636f72652e6572726f72732e5065726d616e656e744572726f723a206e6f7468696e6720776173206f7264657265640a', 0, 0, 1, 0, NULL, 3600000, 1797905175589, 1797905175589, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x92c50137990105a66e6f64652d31cf000001a29b7fd3e3cf000001a29b7fd3e300cf000001a29b7fd415b26661696c2c20686173206661696c65642829c4fc93ae5065726d616e656e744572726f72b36e6f7468696e6720776173206f726465726564d9d654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d3177643271376b5f2f757067726164655f6170702e7079222c206c696e652036322c20696e2068616e646c650a2020202072616973652063616c6c626f6172642e5065726d616e656e744572726f7228226e6f7468696e6720776173206f72646572656422290a63616c6c626f6172642e636f72652e6572726f72732e5065726d616e656e744572726f723a206e6f7468696e6720776173206f7264657265640ac431990106a66e6f64652d31cf000001a29b7fd425cf000001a29b7fd42500cf000001a29b7fd440a8636f6d706c657465c400');
INSERT INTO public.callboard_jobs VALUES (8, 1, 7, NULL, 200485066326123, 200485066326123, 1797905176060, NULL, NULL, 0, 0, 0, NULL, 0, 0, 7, 0, 0, 'unknown', 'default', 'of_a_later_version', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1797905176115, 1797905176115, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c43e990107a66e6f64652d31cf000001a29b7fd633cf000001a29b7fd63300cf000001a29b7fd65db56e6f74206b6e6f776e206f6e20697473206e6f6465c400');
INSERT INTO public.callboard_jobs VALUES (7, NULL, NULL, NULL, 1797905176022, 1797905176022, 1797905176022, 1797905176272, NULL, 0, 0, 0, NULL, 6, 0, NULL, 0, 0, 'expired', 'nobody', 'add', NULL, NULL, '\x81a16182a16100a16200', '\x93a745787069726564d9336e6f206e6f64652068616420676f74206974207768656e206974732074696d6520776173207570202860657870697265736029a0', 0, 0, 1, 0, 1797905176122, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (9, 1, 9, 1, 1797905176096, 1797905176096, 1797905176096, NULL, NULL, 0, 0, 0, NULL, 3, 0, NULL, 0, 0, 'running', 'held', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1797905176272, 1797905176272, 1797905176338, 'node-1', 0.25, 'a quarter', 1797905176313, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (10, 1, 10, 1, 1797905176167, 1797905176167, 1797905176167, NULL, NULL, 0, 0, 0, 1, 3, 0, NULL, 0, 0, 'running-once', 'held', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 1, 1, 0, NULL, 3600000, 1797905176317, 1797905176317, 1797905176376, 'node-1', 0.25, 'a quarter', 1797905176813, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (11, 1, 11, NULL, 1797905176283, 1797905176283, 1797905176283, 1797905178935, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'at-node-2', 'given', 'add', NULL, NULL, '\x81a16182a16101a16201', NULL, 0, 0, 1, 0, NULL, 300000000000, 1797905178913, 1797905178917, NULL, 'node-2', NULL, NULL, NULL, 2097905178935, '\x920002', NULL);
INSERT INTO public.callboard_jobs VALUES (12, 1, 12, 2, 1797905178965, 1797905178965, 1797905178965, NULL, NULL, 0, 0, 0, NULL, 2, 0, NULL, 0, 0, 'assigned', 'given', 'add', NULL, NULL, '\x81a16182a16104a16204', NULL, 0, 0, 1, 0, NULL, 300000000000, 1797905178977, NULL, NULL, 'node-2', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (13, NULL, NULL, NULL, 1797905209077, 1797905209077, 1797905179077, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'delayed', 'default', 'add', NULL, NULL, '\x81a16182a16105a16205', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (14, NULL, NULL, NULL, 2097905179099, 2097905179099, 1797905179099, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'for-years', 'default', 'add', NULL, NULL, '\x81a16182a16106a16206', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (15, NULL, NULL, NULL, 1797905179106, 1797905179106, 1797905179106, NULL, 20, 0, 0, 0, 5, 1, 0, NULL, 0, 1, 'ready', 'orders', 'Order', NULL, '\x0000000000000840000000000000f03f000000000018f5400000000000000000', '\x81a16182a66e756d62657208a56974656d7392a3746561a463757073', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (16, NULL, NULL, NULL, 1797905179115, 1797905179115, 1797905179115, NULL, NULL, 0, 0, 0, 1, 1, 0, NULL, 0, 0, 'careful', 'default', 'add', NULL, NULL, '\x81a16182a16107a16207', NULL, 0, 1, 1, 0, 2097905179115, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (17, NULL, NULL, NULL, 17565905179120, 1797905179120, 1797905179120, NULL, NULL, -5, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority-5', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202d35', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (18, NULL, NULL, NULL, -13970094820873, 1797905179127, 1797905179127, NULL, NULL, 5, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority+5', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202b35', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (19, NULL, NULL, NULL, 1797905179146, 1797905179146, 1797905179146, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority+0', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202b30', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (20, NULL, NULL, NULL, 1797905179167, 1797905179167, 1797905179167, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key', 'keys', 'add', 'invoice:1', NULL, '\x81a16182a16108a16208', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (21, NULL, NULL, NULL, 1797905179175, 1797905179175, 1797905179175, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key-for-years', 'keys', 'add', 'year', NULL, '\x81a16182a16108a16209', NULL, 0, 0, 2, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (22, NULL, NULL, NULL, 1797905179197, 1797905179197, 1797905179197, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key-until-started', 'keys', 'add', 'next', NULL, '\x81a16182a16108a1620a', NULL, 0, 0, 0, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (23, NULL, NULL, NULL, 1797905179252, 1797905179252, 1797905179252, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-paused-queue', 'paused', 'report@2', NULL, NULL, '\x81a16181a3646179a6706175736564', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (24, NULL, NULL, NULL, 1797905183852, 1797905183852, 1797905183852, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-bounded-queue-1', 'bounded', 'report@2', NULL, NULL, '\x81a16181a3646179a9626f756e6465642031', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (25, NULL, NULL, NULL, 1797905183863, 1797905183863, 1797905183863, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-bounded-queue-2', 'bounded', 'report@2', NULL, NULL, '\x81a16181a3646179a9626f756e6465642032', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_keys VALUES ('invoice:1', 'holds-key', NULL);
INSERT INTO public.callboard_keys VALUES ('year', 'holds-key-for-years', 2097905179175);
INSERT INTO public.callboard_keys VALUES ('next', 'holds-key-until-started', NULL);
INSERT INTO public.callboard_pools VALUES (1, 'default', 0, '[["default", 1]]', 2, 16);
INSERT INTO public.callboard_pools VALUES (1, 'orders', 1, '[["orders", 1]]', 1, 8);
INSERT INTO public.callboard_pools VALUES (1, 'held', 2, '[["held", 1]]', 2, 2);
INSERT INTO public.callboard_pools VALUES (2, 'given', 0, '[["given", 1]]', 2, 41);
INSERT INTO public.callboard_queues VALUES ('held', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('nobody', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('default', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('given', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('orders', 0, 0, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('ranks', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('keys', 0, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('paused', 1, 1, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('bounded', 0, 1, 60000, 2);
INSERT INTO public.callboard_schedules VALUES ('every-minute', '* * * * *', 'UTC', 'once', 300000000, '\xde0010af756e697175655f706572696f645f73c0a57175657565a463726f6ea6756e69717565c0a974696d656f75745f73c0ac756e697175655f756e74696c01a76261636b6f6666c0a4626f6479c41582a16181a3646179a463726f6ea17491a463726f6ea9657870697265735f73c0ac6d61785f617474656d707473c0a46e616d65a87265706f72744032a87072696f7269747900af6861735f6661696c65645f686f6f6bc2ac61745f6d6f73745f6f6e6365c2a26964ac65766572792d6d696e757465a764656c61795f73cb0000000000000000ac726573756c745f74746c5f73cb40ac200000000000', 1797905184061, 1);
INSERT INTO public.callboard_schedules VALUES ('add@30_2_29_2_any', '30 2 29 2 *', 'Europe/Berlin', 'skip', 60, '\xde0010af756e697175655f706572696f645f73c0a57175657565a764656661756c74a6756e69717565c0a974696d656f75745f73c0ac756e697175655f756e74696c01a76261636b6f6666c0a4626f6479c40a81a16182a16109a16209a9657870697265735f73c0ac6d61785f617474656d707473c0a46e616d65a3616464a87072696f7269747900af6861735f6661696c65645f686f6f6bc2ac61745f6d6f73745f6f6e6365c2a26964b16164644033305f325f32395f325f616e79a764656c61795f73cb0000000000000000ac726573756c745f74746c5f73cb41b1e1a300000000', 1797905184082, 1);
INSERT INTO public.callboard_schema VALUES ('0005');
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (1, 1797905174321, 11, 2, 1797905174992, NULL, 1781, 'node-1', '4049d58df5c4136f', 'shop.example', '0.1.0', '/tmp/callboard-0/nodes/node-1-052586db013b.sock', NULL, '092c79e8f851280dabfb63d9b7b38d6be090825c7e9e5ac30fe8b22d83b4ea9acaf6ef');
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (2, 1797905178271, 2, 2, 1797905178818, NULL, 2094, 'node-2', 'd2afa3095767ac13', 'shop.example', '0.1.0', '/tmp/callboard-0/nodes/node-2-1228a83d77c2.sock', NULL, '092c79e8f851280dabfb63d9b7b38d6be090825c7e9e5ac30fe8b22d83b4ea9acaf6ef');
INSERT INTO public.callboard_store VALUES (1, 2, 'ec85fddbf03a4ee5a0086e7a1a99f87f', 1, '4049d58df5c4136f', 'e5b975d8e5ef4f059f759ad47ee08425', 'store', 1);
SELECT pg_catalog.setval('public.callboard_jobs_n', 25, true);
SELECT pg_catalog.setval('public.callboard_sessions_session_seq', 2, true);
SELECT pg_catalog.setval('public.callboard_tokens', 12, true);
ALTER TABLE ONLY public.callboard_bell
    ADD CONSTRAINT callboard_bell_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_cluster_locks
    ADD CONSTRAINT callboard_cluster_locks_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.callboard_cluster_messages
    ADD CONSTRAINT callboard_cluster_messages_pkey PRIMARY KEY (n);
ALTER TABLE ONLY public.callboard_cluster_nodes
    ADD CONSTRAINT callboard_cluster_nodes_pkey PRIMARY KEY (boot_id);
ALTER TABLE ONLY public.callboard_cluster
    ADD CONSTRAINT callboard_cluster_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_cluster_sent
    ADD CONSTRAINT callboard_cluster_sent_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_counts
    ADD CONSTRAINT callboard_counts_pkey PRIMARY KEY (queue, shard);
ALTER TABLE ONLY public.callboard_desired
    ADD CONSTRAINT callboard_desired_pkey PRIMARY KEY (queue, node);
ALTER TABLE ONLY public.callboard_draining
    ADD CONSTRAINT callboard_draining_pkey PRIMARY KEY (node);
ALTER TABLE ONLY public.callboard_held
    ADD CONSTRAINT callboard_held_pkey PRIMARY KEY (session, queue, side);
ALTER TABLE ONLY public.callboard_jobs
    ADD CONSTRAINT callboard_jobs_pkey PRIMARY KEY (n);
ALTER TABLE ONLY public.callboard_keys
    ADD CONSTRAINT callboard_keys_pkey PRIMARY KEY (unique_key);
ALTER TABLE ONLY public.callboard_pools
    ADD CONSTRAINT callboard_pools_pkey PRIMARY KEY (session, pool);
ALTER TABLE ONLY public.callboard_queues
    ADD CONSTRAINT callboard_queues_pkey PRIMARY KEY (queue);
ALTER TABLE ONLY public.callboard_schedules
    ADD CONSTRAINT callboard_schedules_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.callboard_schema
    ADD CONSTRAINT callboard_schema_pkc PRIMARY KEY (version_num);
ALTER TABLE ONLY public.callboard_sessions
    ADD CONSTRAINT callboard_sessions_pkey PRIMARY KEY (session);
ALTER TABLE ONLY public.callboard_store
    ADD CONSTRAINT callboard_store_pkey PRIMARY KEY (one);
CREATE INDEX callboard_jobs_alone ON public.callboard_jobs USING btree (session) WHERE ((state = ANY (ARRAY[2, 3])) AND (losses >= 2));
CREATE INDEX callboard_jobs_delayed ON public.callboard_jobs USING btree (due_ms, n) WHERE (state = 0);
CREATE INDEX callboard_jobs_expires ON public.callboard_jobs USING btree (expires_ms) WHERE ((expires_ms IS NOT NULL) AND (state = ANY (ARRAY[0, 1])) AND (step = 0));
CREATE INDEX callboard_jobs_held ON public.callboard_jobs USING btree (session, state) WHERE (state = ANY (ARRAY[2, 3]));
CREATE UNIQUE INDEX callboard_jobs_id ON public.callboard_jobs USING btree (id);
CREATE INDEX callboard_jobs_isolated ON public.callboard_jobs USING btree (queue, rank, n) WHERE ((state = 1) AND (losses >= 2));
CREATE INDEX callboard_jobs_over ON public.callboard_jobs USING btree (state, finished_ms, n) WHERE (state >= 4);
CREATE INDEX callboard_jobs_ready ON public.callboard_jobs USING btree (queue, rank, n) WHERE ((state = 1) AND (losses < 2));
CREATE INDEX callboard_jobs_results ON public.callboard_jobs USING btree (result_until_ms) WHERE (result IS NOT NULL);
CREATE INDEX callboard_keys_until ON public.callboard_keys USING btree (until_ms) WHERE (until_ms IS NOT NULL);
CREATE UNIQUE INDEX callboard_sessions_live ON public.callboard_sessions USING btree (node) WHERE (ended_ms IS NULL);
