"""Why a goal is not met: what the profile shows, what was tried, and what would have to change.

The page of results has what fits the goals that its run did not meet.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Limit(NamedTuple):
    """What stands between callboard and some goals.

    Attributes:
        of: what these goals begin with.
        title: a heading.
        text: Markdown.
    """

    of: tuple[str, ...]
    title: str
    text: str


_SPEED: Final = "../docs/internals/speed.md"

LIMITS: Final = (
    Limit(("drain on Redis",), "Empty jobs on Redis", f"""\
- **The profile:** the node, its child and Redis take about a third each of what a job costs, 45 µs together. Two cores,
  shared out perfectly, would work off 44,000 jobs/s. For a quarter of the time they wait for each other.
- **Tried:** threads that take turns ten times as often, which keeps the cores busier, and makes each job dearer by as
  much. Children that [hold more jobs]({_SPEED}#a-drain) work off a little more.
- **What would have to change:** the three may take 35 µs together. The leader could see the sessions in the answer to
  its last assign, which saves one act of three, and Redis could keep a job's row and arguments in one place, which
  takes [another layout]({_SPEED}#what-takes-another-layout).
"""),
    Limit(("drain on SQLite",), "Empty jobs on SQLite", f"""\
- **The profile:** most of the node's time is [SQL in batches]({_SPEED}#a-drain): two updates of a row with its indexes
  for each job. The bare pipeline, in the table below, keeps no tokens, sessions or counters.
- **Tried:** `finish` reads 6 columns instead of 25 and completes usual jobs by one statement, which made a drain 1.24
  times as fast.
- **What would have to change:** fewer indexes, and the state of a job apart from its row: that is
  [another layout]({_SPEED}#what-takes-another-layout).
"""),
    Limit(("drain on PostgreSQL",), "Empty jobs on PostgreSQL", f"""\
- **The profile:** [the server takes half of the CPU]({_SPEED}#a-drain), and two fifths of that are entries in indexes:
  a job's row is written three times, and its state decides which indexes it is in.
- **Tried:** a statement that completes jobs without a look before it, rows found by place, tokens computed, fewer
  constraints, no indexes that a usual job is never in, other fill factors. Only the first helped.
- **What would have to change:** a job's row is written once, and small rows say that it waits, runs or has ended. That
  halves the server's part, but takes [another layout]({_SPEED}#what-takes-another-layout). For 1.5
  times graphile-worker, the node has to save as much again.
"""),
    Limit(("bulk push",), "Bulk pushes", f"""\
- **The profile:** a job has [more columns and indexes]({_SPEED}#a-push) than the bare pipeline's: an id that is looked
  up, a rank, a state, times. On MariaDB they make four times the server's work.
- **Tried:** batches of 1,000 instead of 500: less than a tenth, and others wait for twice as long.
- **What would have to change:** `id` as the only key, and columns of a job's later life apart.
"""),
    Limit(("single push",), "Single pushes", f"""\
- **The profile:** [most of a push]({_SPEED}#a-push) is the system's and redis-py's way to the server and back, which
  Huey has, too. Redis then writes five keys, where Huey adds to a list.
- **Tried:** a script for lone jobs alone, and a command that is packed once. Both made a push 1.3 to 1.7 times as fast.
  `hiredis` made no difference.
- **What would have to change:** fewer keys for each job. The list of Redis in the table below shows the limit for
  anything that uses redis-py.
"""),
    Limit(("idle latency",), "The start of a lone job", f"""\
- **The profile:** [the push decides]({_SPEED}#from-a-push-to-the-start): the job travels with its bell. Then two
  processes wake, the node and its child, so that a job that crashes or hangs does no harm to the node. In Huey and in
  the list of Redis below, one process takes the job and runs it.
- **Tried:** the push itself gives the job away, which saved a wait for the disk and the leader. The thread that hears
  the bell hands it to the child, which saved another thread's wake-up.
- **What would have to change:** the child itself would have to hear of jobs. Then the node could not fence them.
"""),
    Limit(("CPU for a job",), "CPU for jobs that take a while", f"""\
- **The profile:** [wake-ups]({_SPEED}#jobs-that-take-a-while), not work: the node hears of ends, asks for more, and
  tells the store, while others' threads do all in one process.
- **Tried:** ends are gathered for 5 ms where more jobs wait, which halved it. Start marks that travel with ends were
  cheaper for these jobs, and dearer for [shorter ones]({_SPEED}#jobs-that-take-a-while).
- **What would have to change:** one act of the store that takes ends and start marks, and gives new jobs.
"""),
    Limit(("RSS",), "Memory", f"""\
- **The profile:** [what is imported]({_SPEED}#memory). A node is two processes, for the app may crash or leak; with
  executor `process` it is eleven, of which Python alone takes 8 MiB each. A worker that only has redis-py and msgpack,
  the list of Redis below, takes more than half of Dramatiq's.
- **Tried:** a template that rests as a shell, and a node without asyncio, OpenSSL's `ssl`, alembic and archives.
- **What would have to change:** the first child forked from the node itself, which would share 3 MiB. RSS counts what
  is shared in each process, so with eleven the goal is out of reach.
"""),
)
