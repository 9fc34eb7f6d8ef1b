groups:
  - name: callboard
    rules:
      - alert: CallboardNobodyLeads
        expr: (sum(callboard_node_leads) or vector(0)) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node leads, so no job starts.
          remedy: "callboard status; callboard doctor"
      - alert: CallboardJobsWait
        expr: callboard_queue_wait_seconds > 600 unless on (queue) callboard_queue_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next job of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}."
          remedy: "callboard scale {{ $labels.queue }} SLOTS, or start another node"
      - alert: CallboardNoNodeServes
        expr: callboard_jobs{state="ready"} > 0 unless on (queue) (callboard_slots > 0 or callboard_queue_closed == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs wait in queue {{ $labels.queue }}, which no node serves."
          remedy: "callboard node --queue {{ $labels.queue }}:SLOTS"
      - alert: CallboardPausedQueueFills
        expr: callboard_jobs{state="ready"} > 0 and on (queue) callboard_queue_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} has been paused for an hour, and {{ $value }} jobs wait in it."
          remedy: "callboard resume {{ $labels.queue }}"
      - alert: CallboardJobsFail
        expr: sum by (queue, job) (increase(callboard_jobs_ended_total{outcome="failed"}[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} jobs {{ $labels.job }} failed for good within 10 minutes."
          remedy: "callboard failed"
      - alert: CallboardJobsLost
        expr: sum by (queue, job) (increase(callboard_jobs_ended_total{outcome="lost"}[10m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The processes of {{ $value | humanize }} jobs {{ $labels.job }} ended under them: too little memory?"
          remedy: "callboard events --event job.lost"
