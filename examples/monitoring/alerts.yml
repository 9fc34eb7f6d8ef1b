# One cause rings one alert: a queue that is paused, stalled or has no node is not also late, and while nobody leads, no
# queue is. Only a stall rings whatever its cause.
#
# The leader alone tells of queues. `max by (queue)` forgets which node that is, and `last_over_time` bridges up to three
# minutes between two leaders: so an alert's time does not begin anew with each deploy.
# Where one Prometheus reads several installations, add the label that tells them apart to each `by` and `on`.
groups:
  - name: callboard
    rules:
      - record: callboard:led
        expr: max(max_over_time(callboard_node_leads[3m])) == 1
      # Jobs whose turn has come: they wait for a slot, for a limit, or on a node.
      # An older leader tells of the first kind alone.
      - record: callboard:jobs_due
        expr: |
          sum by (queue) (max by (queue, reason) (last_over_time(callboard_jobs_waiting{reason!="step"}[3m])))
          or max by (queue) (last_over_time(callboard_jobs{state="ready"}[3m]))
      - record: callboard:paused
        expr: max by (queue) (last_over_time(callboard_queue_paused[3m])) == 1
      # Under a stall the leader often changes, and a scrape may find none.
      - record: callboard:stalled
        expr: max by (queue) (last_over_time(callboard_queue_stalled[1m])) == 1
      - record: callboard:unserved
        expr: |
          callboard:jobs_due > 0
          unless on (queue) last_over_time(callboard_slots[3m]) > 0
          unless on (queue) last_over_time(callboard_queue_closed[3m]) == 1
      # increase() misses what a counter had when it was first read, as when jobs fail right after a deploy. So a series
      # that is new counts whole, unless it is only new to Prometheus: its node ran ten minutes ago, and was not read.
      - record: callboard:bad_ends_10m
        expr: |
          (
            max_over_time(callboard_jobs_ended_total{outcome=~"failed|lost"}[10m]) > 0
            unless callboard_jobs_ended_total{outcome=~"failed|lost"} offset 10m
            unless on (instance) (
              max_over_time(callboard_node_uptime_seconds[10m]) > 600
              unless on (instance) callboard_node_uptime_seconds offset 10m
            )
          )
          or increase(callboard_jobs_ended_total{outcome=~"failed|lost"}[10m]) > 0

      - alert: CallboardStoreAway
        expr: count(callboard_store_up == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store does not answer {{ $value }} of the nodes and boards."
          remedy: "callboard doctor; their logs name the cause"
      - alert: CallboardNobodyLeads
        expr: (sum(callboard_node_leads) or vector(0)) < 1 unless on () max(callboard_store_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node leads, so no job starts.
          remedy: "callboard status; callboard doctor"
      - alert: CallboardQueueStalled
        expr: callboard:stalled
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Due jobs of queue {{ $labels.queue }} do not start, though slots are idle."
          remedy: "callboard status names the likely cause"
      # A step of a workflow may wait for days, and be on time: it is late only behind one that failed.
      - alert: CallboardJobsWait
        expr: |
          (
            max by (queue) (last_over_time(callboard_queue_wait_seconds[3m])) > 600
            or (
              max by (queue) (last_over_time(callboard_longest_wait_seconds{reason="step"}[3m])) > 600
              and on (queue) last_over_time(callboard_queue_behind_failure[3m]) == 1
            )
          )
          unless on (queue) (callboard:paused or callboard:unserved or callboard:stalled)
          and on () callboard:led
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}."
          remedy: "callboard status says for what: a slot (callboard scale), a limit (callboard limit), or a step (callboard failed)"
      - alert: CallboardNoNodeServes
        expr: callboard:unserved unless on (queue) callboard:paused and on () callboard:led
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs wait in queue {{ $labels.queue }}, which no node serves."
          remedy: "callboard node --queue {{ $labels.queue }}:SLOTS"
      - alert: CallboardPausedQueueFills
        expr: callboard:jobs_due > 0 and on (queue) callboard:paused
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} has been paused for an hour, and {{ $value }} jobs wait in it."
          remedy: "callboard resume {{ $labels.queue }}"
      # floor: increase() says a little more than there was.
      - alert: CallboardJobsFail
        expr: floor(sum by (queue, name) (callboard:bad_ends_10m{outcome="failed"})) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} jobs {{ $labels.name }} failed permanently within 10 minutes."
          remedy: "callboard failed"
      # Jobs that shared a process that died. One that dies alone in its process has used an attempt, as by any error.
      - alert: CallboardJobsLost
        expr: floor(sum by (queue, name) (callboard:bad_ends_10m{outcome="lost"})) > 3
        labels: {severity: warning}
        annotations:
          summary: "The processes of {{ $value | humanize }} jobs {{ $labels.name }} ended under them: too little memory?"
          remedy: "callboard events --event job.lost"
      - alert: CallboardJobsRefused
        expr: max(last_over_time(callboard_store_warning{kind="refused"}[3m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Refused jobs wait for a retry or a cancel."
          remedy: "callboard doctor names the cause"
      - alert: CallboardSnapshotHeld
        expr: max(last_over_time(callboard_store_warning{kind="snapshot"}[3m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database can't clean up deleted rows, so jobs start ever more slowly."
          remedy: "callboard doctor names the cause"
      - alert: CallboardPruningLags
        expr: max(last_over_time(callboard_store_warning{kind="pruning"}[3m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Ended jobs are not removed in time, so the store grows."
          remedy: "callboard doctor names the cause"
      - alert: CallboardStoreNearLimit
        expr: max by (kind) (last_over_time(callboard_store_warning{kind=~"connections|memory|durability"}[3m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store warns of its {{ $labels.kind }}, and may refuse pushes."
          remedy: "callboard doctor names the cause"
