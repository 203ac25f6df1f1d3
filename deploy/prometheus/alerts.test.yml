# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a busy and healthy server raises nothing
    interval: 1m
    input_series:
      - { series: 'up{job="cerrojo", instance="a"}', values: 1x30 }
      - { series: 'cerrojo_server_store_up{job="cerrojo", instance="a"}', values: 1x10 0 1x18 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="ok"}', values: 0+100x30 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="contended"}', values: 0+900x30 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="unavailable"}', values: 0+9x30 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="corrupt"}', values: 0x30 }
      # A retried release answers `lost`.
      - series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", request="release", outcome="lost"}'
        values: 0+1x30
      - { series: 'cerrojo_server_refused_total{job="cerrojo", instance="a", limit="rate"}', values: 0x5 50x24 }
      - { series: 'cerrojo_server_reloads_total{job="cerrojo", instance="a", outcome="ok"}', values: 0+1x30 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: [] }

  - name: one server goes, and then the other
    interval: 1m
    input_series:
      - { series: 'up{job="cerrojo", instance="a"}', values: 1 0x20 }
      - { series: 'up{job="cerrojo", instance="b"}', values: 1x9 0x10 }
    alert_rule_test:
      - { alertname: CerrojoServerDown, eval_time: 5m }
      - alertname: CerrojoServerDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, instance: a }
            exp_annotations: { summary: a does not answer. }
      - { alertname: CerrojoNoServer, eval_time: 9m }
      - alertname: CerrojoNoServer
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: No server answers. Holders lose their locks when their validity ends. }

  - name: the store is down
    interval: 1m
    input_series:
      - { series: 'cerrojo_server_store_up{job="cerrojo", instance="a"}', values: 1 0x20 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="ok"}', values: 0+9x20 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", outcome="unavailable"}', values: 0+1x20 }
      - { series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", request="other"}', values: 0+40x20 }
    alert_rule_test:
      - alertname: CerrojoStoreDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: cerrojo, instance: a }
            exp_annotations: { summary: The store does not answer a. }
      - alertname: CerrojoRequestsFail
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, instance: a }
            exp_annotations: { summary: More than 5 % of the requests to a fail at the store. }

  - name: the first event of a counter alerts for ten minutes, and so does the second
    interval: 1m
    input_series:
      - series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", request="renew", outcome="lost"}'
        values: _x15 1x14 2x15
      - series: 'cerrojo_server_requests_total{job="cerrojo", instance="a", request="acquire", outcome="corrupt"}'
        values: _x15 1x14 2x15
      - series: 'cerrojo_server_reloads_total{job="cerrojo", instance="a", file="tls", outcome="failed"}'
        values: _x15 1x14 2x15
    alert_rule_test:
      - alertname: CerrojoLocksLost
        eval_time: 16m
        exp_alerts: &lost
          - exp_labels: { severity: warning, job: cerrojo }
            exp_annotations: { summary: A holder lost its lock. The server's log has the name. }
      - alertname: CerrojoStoreCorrupt
        eval_time: 16m
        exp_alerts: &corrupt
          - exp_labels: { severity: critical, job: cerrojo }
            exp_annotations: { summary: "The store has damaged data, or was replaced. Read the server's log." }
      - alertname: CerrojoReloadFailed
        eval_time: 16m
        exp_alerts: &reload
          - exp_labels: { severity: warning, job: cerrojo, instance: a, file: tls }
            exp_annotations: { summary: a keeps its old `tls` settings. Its next start may fail. }
      - { alertname: CerrojoLocksLost, eval_time: 27m }
      - { alertname: CerrojoStoreCorrupt, eval_time: 27m }
      - { alertname: CerrojoReloadFailed, eval_time: 27m }
      - { alertname: CerrojoLocksLost, eval_time: 31m, exp_alerts: *lost }
      - { alertname: CerrojoStoreCorrupt, eval_time: 31m, exp_alerts: *corrupt }
      - { alertname: CerrojoReloadFailed, eval_time: 31m, exp_alerts: *reload }

  - name: a lock that was held by a connection is lost
    interval: 1m
    input_series:
      - { series: 'cerrojo_lost_total{job="cerrojo", instance="a", reason="refused"}', values: _x15 1x14 2x15 }
    alert_rule_test:
      - { alertname: CerrojoLocksLost, eval_time: 16m, exp_alerts: *lost }
      - { alertname: CerrojoLocksLost, eval_time: 27m }
      - { alertname: CerrojoLocksLost, eval_time: 31m, exp_alerts: *lost }

  - name: slow renewals alert, and long waits do not
    interval: 1m
    input_series:
      - series: 'cerrojo_server_request_seconds_bucket{job="cerrojo", instance="a", request="renew", le="1"}'
        values: 0+95x20
      - series: 'cerrojo_server_request_seconds_bucket{job="cerrojo", instance="a", request="renew", le="5"}'
        values: 0+100x20
      - series: 'cerrojo_server_request_seconds_bucket{job="cerrojo", instance="a", request="renew", le="+Inf"}'
        values: 0+100x20
      - series: 'cerrojo_server_request_seconds_bucket{job="cerrojo", instance="b", request="acquire", le="5"}'
        values: 0x20
      - series: 'cerrojo_server_request_seconds_bucket{job="cerrojo", instance="b", request="acquire", le="+Inf"}'
        values: 0+100x20
    alert_rule_test:
      - alertname: CerrojoRenewalsSlow
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, instance: a }
            exp_annotations: { summary: More than 1 % of the renewals at a take over 1 s. }

  - name: a limit keeps refusing
    interval: 1m
    input_series:
      - { series: 'cerrojo_server_refused_total{job="cerrojo", instance="a", limit="waits"}', values: 0+5x20 }
    alert_rule_test:
      - alertname: CerrojoLimitReached
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, instance: a, limit: waits }
            exp_annotations: { summary: a keeps refusing requests by its limit `waits`. }

  - name: a job that runs every 20 minutes misses its second period, and one server has old values
    interval: 1m
    input_series:
      - series: 'cerrojo_job_next_period_timestamp_seconds{job="cerrojo", instance="a", lock="report"}'
        values: 1200x20 2400x39 4800x10
      - series: 'cerrojo_job_next_period_timestamp_seconds{job="cerrojo", instance="b", lock="report"}'
        values: 1200x70
    alert_rule_test:
      - { alertname: CerrojoJobMissed, eval_time: 49m }
      - alertname: CerrojoJobMissed
        eval_time: 52m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, lock: report }
            exp_annotations: { summary: No machine has started `report` for a period that began over 10 minutes ago. }
      - { alertname: CerrojoJobMissed, eval_time: 63m }

  - name: a failure that a quick retry repairs does not alert; a lasting one does, and so does the loss of the record
    interval: 1m
    input_series:
      - { series: 'cerrojo_job_failed{job="cerrojo", instance="a", lock="report"}', values: 1x2 0x6 1x10 }
    alert_rule_test:
      - { alertname: CerrojoJobFailed, eval_time: 2m }
      - alertname: CerrojoJobFailed
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, lock: report }
            exp_annotations: { summary: The last run of `report` failed or died. }
      - { alertname: CerrojoJobGone, eval_time: 20m }
      - alertname: CerrojoJobGone
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, job: cerrojo, lock: report }
            exp_annotations: { summary: "No server reports `report` any more. Its record may be lost, damaged or forgotten." }
      - { alertname: CerrojoJobGone, eval_time: 90m }
