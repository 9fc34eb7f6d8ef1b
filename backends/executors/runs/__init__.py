"""One run of a job: its call, hooks, time limits and outcome."""
