"""Cron entries. They are stored, and fire while any node runs."""

from jobs import ProcessDataJob, ProcessFileJob, SendEmailJob

import callboard

if __name__ == "__main__":
    queue = callboard.driver()

    scheduler = callboard.Scheduler(queue)
    scheduler.add(SendEmailJob(to="user@example.com"), "0 9 * * *")
    scheduler.start()

    config = callboard.SchedulerConfig(timezone="Asia/Shanghai", log_level="info")
    scheduler = callboard.Scheduler(queue, config)
    scheduler.add(SendEmailJob(to="user@example.com"), "0 9 * * *")  # replaces the entry above
    scheduler.add(ProcessDataJob(data_id=1), "*/5 * * * *")
    scheduler.add(ProcessFileJob(file_path="uploads/file"), "0 2 * * *")
    scheduler.start()

    for entry in scheduler.list():
        print(f"{entry.job} at {entry.cron} in {entry.timezone}")
