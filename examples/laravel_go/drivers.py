"""The memory, database and Redis drivers, which the `QUEUE_*` variables configure."""

from jobs import SendEmailJob

import callboard

if __name__ == "__main__":
    for name in ("memory", "database", "redis"):
        queue = callboard.driver(name)
        job_id = queue.push(SendEmailJob(to="user@example.com"))
        print(f"{name}: a job waits in {queue.job(job_id).queue}")
