"""Push a job now and one later, and run a worker."""

from datetime import timedelta

from jobs import SendEmailJob

import callboard

if __name__ == "__main__":
    queue = callboard.driver("default")
    worker = callboard.Worker(queue)

    job = SendEmailJob(to="user@example.com", subject="Welcome", body="Welcome to our platform!")
    job_id = queue.push(job)
    later_id = queue.later(timedelta(hours=1), SendEmailJob(to="user@example.com"))

    worker.start()
    queue.result(job_id, timeout=60)
    worker.stop()
    print(f"now: {queue.job(job_id).state}, later: {queue.job(later_id).state}")
