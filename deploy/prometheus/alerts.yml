# Alerts on the metrics of docs/server/operations.md#metrics. After a change, run `promtool test rules alerts.test.yml`.
#
# An alert on a single event ends after 10 min, even if its cause remains. After a gap in the scrapes, it can fire again
# for an old event.
#
# A counter can appear with its first event, which increase() does not see. So the alerts on single events also look
# for new series, with `X unless X offset 10m`.
groups:
  - name: cerrojo
    rules:
      - alert: CerrojoNoServer
        expr: absent(up{job="cerrojo"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No server answers. Holders lose their locks when their validity ends.

      - alert: CerrojoServerDown
        expr: up{job="cerrojo"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: CerrojoStoreDown
        expr: cerrojo_server_store_up{job="cerrojo"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store does not answer {{ $labels.instance }}."

      - alert: CerrojoStoreCorrupt
        expr: |
          sum by (job) (
            increase(cerrojo_server_requests_total{job="cerrojo", outcome="corrupt"}[10m]) > 0
            or cerrojo_server_requests_total{job="cerrojo", outcome="corrupt"}
              unless cerrojo_server_requests_total offset 10m
          ) > 0
        labels: { severity: critical }
        annotations:
          summary: The store has damaged data, or was replaced. Read the server's log.

      # Probes and scrapes are `other`.
      - alert: CerrojoRequestsFail
        expr: |
          sum by (job, instance) (rate(
            cerrojo_server_requests_total{job="cerrojo", request!="other", outcome=~"unavailable|indeterminate"}[5m]
          ))
          / sum by (job, instance) (rate(cerrojo_server_requests_total{job="cerrojo", request!="other"}[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail at the store."

      # The first pair finds clients that renew, and the second those that hold by a connection.
      - alert: CerrojoLocksLost
        expr: |
          sum by (job) (
            increase(cerrojo_server_requests_total{job="cerrojo", request="renew", outcome="lost"}[10m]) > 0
            or cerrojo_server_requests_total{job="cerrojo", request="renew", outcome="lost"}
              unless cerrojo_server_requests_total offset 10m
            or increase(cerrojo_lost_total{job="cerrojo"}[10m]) > 0
            or cerrojo_lost_total{job="cerrojo"} unless cerrojo_lost_total offset 10m
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: A holder lost its lock. The server's log has the name.

      - alert: CerrojoRenewalsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(cerrojo_server_request_seconds_bucket{job="cerrojo", request="renew"}[5m])
          )) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 1 % of the renewals at {{ $labels.instance }} take over 1 s."

      - alert: CerrojoLimitReached
        expr: sum by (job, instance, limit) (rate(cerrojo_server_refused_total{job="cerrojo"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing requests by its limit `{{ $labels.limit }}`."

      - alert: CerrojoReloadFailed
        expr: |
          sum by (job, instance, file) (
            increase(cerrojo_server_reloads_total{job="cerrojo", outcome="failed"}[10m]) > 0
            or cerrojo_server_reloads_total{job="cerrojo", outcome="failed"}
              unless cerrojo_server_reloads_total offset 10m
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps its old `{{ $labels.file }}` settings. Its next start may fail."

      # All servers of one store report the same jobs.
      - alert: CerrojoJobMissed
        expr: time() - max by (job, lock) (cerrojo_job_next_period_timestamp_seconds{job="cerrojo"}) > 600
        labels: { severity: warning }
        annotations:
          summary: "No machine has started `{{ $labels.lock }}` for a period that began over 10 minutes ago."

      - alert: CerrojoJobFailed
        expr: min by (job, lock) (cerrojo_job_failed{job="cerrojo"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last run of `{{ $labels.lock }}` failed or died."

      # A job without a record cannot raise the two alerts above. This one ends by itself after an hour.
      - alert: CerrojoJobGone
        expr: max by (job, lock) (max_over_time(cerrojo_job_failed{job="cerrojo"}[1h])) unless max by (job, lock) (cerrojo_job_failed{job="cerrojo"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "No server reports `{{ $labels.lock }}` any more. Its record may be lost, damaged or forgotten."
