"""The text and tables of the production loads in the full report."""

from __future__ import annotations

from loads import ARRIVALS, BACKLOGS, FLEETS, INBOXES, REPLIES

INTRO = """\
In production, jobs arrive one by one, and the database is on another machine. In rows with *+2 ms*, a proxy adds 2 ms,
and its own time, to each round trip. One node runs the jobs, with the default executor unless the row names another.
DBOS runs on PostgreSQL only.

*Round trips* are the packets with data that the server got, polls included. *Commits* are the transactions that wrote,
or Redis's writes to its log. CPU is that of workers and server. Counts vary little between runs; times and rates do."""
_COSTS = (("round trips for each", "trips", 2), ("commits for each", "commits", 2), ("ms of CPU for each", "cpu", 1))
SECTIONS = (
    (
        "Jobs that arrive one by one",
        """\
An empty job is pushed to idle workers, and the next one 10 ms after it has run. Counts include the push. The time is
from the push to the job's start; with a child, from the child's push to its result. DBOS polls its queue every 10 ms
(its default is a second), and every 200 ms for the job with a child. A partition of its queue stands for a key.""",
        [(ARRIVALS, *table) for table in (("p50, ms", "ms", 1), *_COSTS)],
    ),
    (
        "Backlogs",
        """\
Empty jobs are pushed one by one while the workers are stopped: 1,500 plain ones, 1,000 with tenants or keys, and 100
with one key or with steps. DBOS gets 30 % as many. A key lets one job run at a time. The time runs from the workers'
resumption until the store has every job's end.""",
        [(BACKLOGS, *table) for table in (("jobs or steps/s", "rate", 0), *_COSTS)],
    ),
    (
        "Hundreds of jobs that wait for APIs",
        """\
800 async jobs run on 200 slots. Each waits for a second: at once, or in five steps. An agent takes those steps, streams
ten pieces in each, and has a tenant, a serial key and state. At a share of 1, all are done in four seconds. DBOS polls
every 50 ms.""",
        [(FLEETS, *table) for table in (("busy share of the slots", "busy", 2), *_COSTS[1:])],
    ),
    (
        "Messages to a running job",
        """\
Senders, each a process, post 400 messages in all to one job. It takes them one at a time, and checks each sender's
order. The rate counts from the first post until the last message is taken. For a reply, the job publishes a value for
each message, and the sender waits for it. callboard uses `post`, `take`, `publish` and `query`. DBOS uses `send`,
`recv`, `set_event` and `get_event`, with a client that listens and its shortest notification delay; neither is its
default. A waiting DBOS workflow keeps its thread, while a callboard job gives up its slot after a second.""",
        [(INBOXES, "messages/s", "rate", 0), (REPLIES, "from a post to its reply, p50, ms", "ms", 1)],
    ),
)
"""Title, text and tables. A table has its loads, its unit, the result's name, and its digits."""
