# Alert rules for Prometheus on the metrics of redislock/otel. The times are for locks with a TTL of
# 30 s or less: set them to what your callers can tolerate.
groups:
  - name: redislock
    rules:
      - alert: RedislockLost
        # The series of a class begin with its first lock, and increase misses what they count before their first scrape.
        expr: >-
          sum by (redislock_class, redislock_cause) (
            increase(redislock_losses_total[10m]) > 0
            or (redislock_losses_total > 0 unless redislock_losses_total offset 10m)
              and on (job, instance) redislock_requests offset 10m)
        labels:
          severity: critical
        annotations:
          summary: 'Locks were lost while held ({{ $labels.redislock_class }}, {{ $labels.redislock_cause }})'
          description: >-
            Two callers may have done the same work at the same time. expired: the lease ran out before the work was done,
            or Redis could not be reached. removed: the key was deleted, evicted, or forgotten by a failover. broken: somebody took the lock away on purpose.

      - alert: RedislockLineStandsStill
        expr: max by (redislock_class) (redislock_wait_oldest_seconds) > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A caller has waited for a lock for {{ $value | humanizeDuration }} ({{ $labels.redislock_class }})'
          description: redislock top shows the key and its holder, as does the log with WithSlowWait. Standbys of Lead do not count.

      - alert: RedislockDeadlocks
        expr: >-
          sum by (redislock_class) (
            increase(redislock_deadlocks_total[1h]) > 0
            or (redislock_deadlocks_total > 0 unless redislock_deadlocks_total offset 1h)
              and on (job, instance) redislock_requests offset 1h)
        labels:
          severity: warning
        annotations:
          summary: 'Calls have failed in order to resolve a deadlock ({{ $labels.redislock_class }})'
          description: The errors name the keys. Acquire them in one order everywhere, or with LockAll.

      - alert: RedislockRenewalsLate
        expr: >-
          sum by (redislock_class) (rate(redislock_renewals_total{redislock_result!="ok"}[5m]))
          > 0.05 * sum by (redislock_class) (rate(redislock_renewals_total[5m]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Leases are renewed late, or not at all ({{ $labels.redislock_class }})'
          description: Locks may soon be lost. Redis is slow, or the service is starved of CPU.

      - alert: RedislockHeldLong
        expr: >-
          histogram_quantile(0.99, sum by (le, redislock_class) (rate(redislock_hold_duration_seconds_bucket[15m]))) > 300
        for: 15m
        labels:
          severity: info
        annotations:
          summary: 'Locks are held for {{ $value | humanizeDuration }} ({{ $labels.redislock_class }})'

      - alert: RedislockQuorumNodeAway
        expr: max(redislock_nodes_away) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} nodes of a quorum do not vote, or masters hold new locks back'
          description: >-
            A quorum keeps working as long as a majority answers. Elsewhere this is the pause of the restart guard,
            during which nobody gets a new lock on those masters.
