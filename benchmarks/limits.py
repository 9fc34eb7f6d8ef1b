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
_REAL: Final = f"{_SPEED}#keys-tenants-steps-and-workflows"

LIMITS: Final = (
    Limit(("drain on SQLite",), "The drain on SQLite", f"""\
- **The profile:** [node and worker process take about the same]({_SPEED}#a-drain), and much of the node's
  part is wake-ups. The goal lies within the range of the repetitions, both callboard's and Huey's.
- **Tried:** more prefetched jobs, and filling the leader's own node without a survey. Neither was faster.
"""),
    Limit(("CPU for a job",), "CPU for jobs that take a while", f"""\
- **The profile:** [wake-ups]({_SPEED}#jobs-that-take-a-while), not work. The node takes three quarters: it hears of
  ends, marks starts, tells the store and asks for more, while others' threads do all in one process.
- **Tried:** ends are gathered for up to 20 ms, and travel as runs. Without any start marks, a job would cost 0.8 to 1.0
  of what it does.
- **What would have to change:** one thread of the node would have to do all this in one loop, with one act of the
  store for ends, marks and new jobs. Today these are two actors and three threads, so that none waits for the store.
"""),
    Limit(("single push on Redis", "single push with a key on Redis"), "Single pushes", f"""\
- **The profile:** [the wait for the disk decides]({_SPEED}#a-push), which Huey has, too. Redis then runs a script that
  writes three keys, where Huey adds to a list. callboard's client takes less CPU than Huey's, its server more.
- **Tried:** fewer arguments and no floats in the script, which took a tenth off it. A script with the three writes and
  nothing else only draws level with Huey.
- **What would have to change:** a push would have to be one plain command into an inbox that the leader empties. It
  could then refuse neither a known id nor a full queue, and notice no lost writes.
"""),
    Limit(("single push on SQLite", "single push with a key on SQLite"), "Single pushes to SQLite", f"""\
- **The profile:** [a push]({_SPEED}#a-push) writes the job, its wait list and its queue's counts: five pages, where
  Huey writes two. A key adds a change feed record.
- **Tried:** what depends only on a job's options is cached. The three writes alone only draw level with Huey.
- **What would have to change:** as on Redis, a push would have to be one insert into an inbox.
"""),
    Limit(("single push on PostgreSQL", "single push with a key on PostgreSQL"), "Single pushes to PostgreSQL", """\
- **The profile:** one round trip and one synced commit. The statement writes three tables, and four with a key.
- **What would have to change:** counts would have to be computed by readers instead of kept by each push.
"""),
    Limit(("idle latency",), "The start of a lone job", f"""\
- **The profile:** [the push decides]({_SPEED}#from-a-push-to-the-start): the job travels with its bell. Then two
  processes wake, the node and its child, so that a job that crashes or hangs does no harm to the node. In Huey and in
  the list of Redis below, one process takes the job and runs it.
- **Tried:** the thread that hears the bell reads it from the socket itself, and gives the job straight to an empty
  child. That saved it a quarter of its CPU.
- **What would have to change:** the Worker is woken before the job has started. Without that, a prototype was 6 %
  quicker; the bells' thread of each store would then have to keep the time for the start mark.
"""),
    Limit(("RSS",), "Memory", f"""\
- **The profile:** [what is imported]({_SPEED}#memory). A node is two processes, for the app may crash or leak. A worker
  that only has redis-py and msgpack, the list of Redis below, takes more than half of Dramatiq's.
- **Tried:** a template that rests as a shell, and a node without asyncio, OpenSSL's `ssl` and archives. Other settings
  of `malloc` changed less than 1 MiB.
- **What would have to change:** 10 MiB would have to go. A node without OpenSSL's hashes and without the command line
  would save half of that; the rest takes a node that is one process with its jobs.
"""),
    Limit(("jobs with tenants", "jobs with keys"), "Keys and tenants", f"""\
- **The profile:** [admission is a write of its own]({_REAL}), and the leader reads each completion back.
- **The bare limits** are [in the table](#keys-tenants-steps-and-workflows): the next job of a key or a tenant waits
  until an end is stored, and a plain one does not. With no admission at all, some stores are below the goal
  already. Moving the jobs to the ready list by bare statements takes the others below it.
- **Tried:** one read for all wait lists of a round, and admission and completion in bulk.
- **What would have to change:** to save that move, the leader would have to admit a job by assigning it. To be clear of
  the goal, nodes would have to hand keys on by themselves, and a push would have to rank its tenant's job.
"""),
    Limit(("steps on",), "Steps", f"""\
- **The profile:** [worker process, server and node]({_REAL}) share two cores, and none dominates.
- **Tried:** a worker process stores the steps of all its slots with one statement and one commit. A first run reads
  nothing.
- **What would have to change:** the node would have to assign, mark and complete several jobs with one operation.
"""),
    Limit(("chains on",), "Chains", f"""\
- **The profile:** [a workflow's plan is read and rewritten]({_REAL}) for each job that ends.
- **Tried:** equal workflows share one decision, and their jobs are started and completed in bulk.
- **What would have to change:** a job's completion would have to start the next job of a simple chain by itself. No
  bare limit is known to stand in the way.
"""),
    Limit(("time of a",), "Waking a durable function", f"""\
- **The profile:** [store operations that wait for each other]({_REAL}). A waiting job gives up its slot, so the leader
  has to assign it again and it has to replay. In DBOS it keeps its thread.
- **Tried:** the sender of an event wakes the job by itself. A child goes straight to a node, and its parent waits for a
  short one in its slot.
- **What would have to change:** a woken job would have to go straight to a node, too.
"""),
)
