"""The jobs of a day for the executors `process` and `thread`. They have two names, since nodes learn by name."""

from day_jobs import as_one_call, sleep

import callboard


def _run(number, durations_s, between, gap_s, children):
    job = callboard.current_job()
    if between in {None, "retry"}:
        sleep(number, job.attempt - 1, durations_s)
        if job.attempt < len(durations_s):
            raise callboard.RetryLater(after=gap_s)
        return
    job.step("first", sleep, number, 0, durations_s)
    if children:
        job.run("children", as_one_call([work.bind(*child) for child in children]))
    else:
        job.sleep("gap", gap_s)
    sleep(number, 1, durations_s)


@callboard.job(name="work")
def work(number, durations_s, between, gap_s, children):
    _run(number, durations_s, between, gap_s, children)


@callboard.job(name="other")
def other(number, durations_s, between, gap_s, children):
    _run(number, durations_s, between, gap_s, children)
