"""Statistics, health and alerts. The monitor and the checker are built in, with the same thresholds as in Go."""

from datetime import timedelta

from application import send_alert
from jobs import ProcessDataJob

import callboard

if __name__ == "__main__":
    queue = callboard.driver(queue="reports")
    queue.push_many(ProcessDataJob(number) for number in range(1001))

    stats = queue.stats()
    print(
        f"Queue stats: total={stats.total_jobs}, pending={stats.pending_jobs}, processing={stats.processing_jobs}, "
        f"failed={stats.failed_jobs}, completed={stats.completed_jobs}"
    )

    health = queue.health()  # "warning" above 100 failed jobs, "critical" above 1,000
    print(f"Queue health: {health.status}, {health.stats.failed_jobs} failed")

    # It alerts for the health's problems, and above 1,000 pending jobs or 100 that are being processed.
    checker = callboard.HealthChecker(
        {"reports": queue},
        on_alert=lambda name, alert: send_alert(f"Queue {name} needs attention ({alert.kind}): {alert.message}"),
        interval=timedelta(minutes=5),
    )
    checker.check_now()
    checker.start()
    checker.stop()
