# promtool test rules alerts_test.yml
#
# Each alert has a case in which it fires and a similar case in which it does not. The tests compare all ALERTS series,
# so any unexpected alert fails the test.
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  - name: no alert fires during an hour of normal operation
    # pi-1 is the leader. After 20 minutes it restarts for a 3-minute update, and pi-2 becomes the leader. Meanwhile,
    # /web is deployed: one instance is pending for 4 minutes and fails once.
    interval: 1m
    input_series:
      - series: up{job="bramble", instance="pi-1"}
        values: '1x19 0x2 1x40'
      - series: up{job="bramble", instance="pi-2"}
        values: '1x63'
      - series: process_start_time_seconds{job="bramble", instance="pi-1"}
        values: '1000x19 stale _x2 2300x40'
      - series: bramble_raft_leader{job="bramble", instance="pi-1"}
        values: '1x19 stale _x2 0x40'
      - series: bramble_raft_leader{job="bramble", instance="pi-2"}
        values: '0x20 1x42'
      - series: bramble_machines{job="bramble", instance="pi-1", state="away"}
        values: '0x19 stale'
      - series: bramble_machines{job="bramble", instance="pi-2", state="away"}
        values: '_x21 1x2 0x40'
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-2", app="/web"}
        values: '_x21 3x42'
      - series: bramble_app_instances_running{job="bramble", instance="pi-2", app="/web"}
        values: '_x21 2x4 3x38'
      - series: bramble_problems{job="bramble", instance="pi-2", kind="app-waits"}
        values: '_x21 1x4 0x38'
      - series: bramble_problems{job="bramble", instance="pi-2", kind="app-fails"}
        values: '_x21 0x3 1 0x38'
      - series: bramble_problems{job="bramble", instance="pi-2", kind="waits-for-you"}
        values: '_x21 0x10 1x30'
      - series: bramble_machine_undervoltage{job="bramble", instance="pi-1"}
        values: '0x19 stale _x2 0x40'
      - series: bramble_machine_throttled{job="bramble", instance="pi-1"}
        values: '0x30 1x4 0x28'
      - series: bramble_machine_temperature_celsius{job="bramble", instance="pi-1"}
        values: '60x30 84x8 66x24'
      - series: bramble_machine_memory_bytes{job="bramble", instance="pi-1"}
        values: '1000x62'
      - series: bramble_machine_memory_available_bytes{job="bramble", instance="pi-1"}
        values: '400x30 50x9 400x22'
      - series: bramble_http_requests_total{job="bramble", instance="pi-2", app="/web"}
        values: '0+600x62'
      - series: bramble_http_errors_total{job="bramble", instance="pi-2", app="/web"}
        values: '0+6x62'
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 1h
        exp_samples: []

  - name: a node is down
    interval: 1m
    input_series:
      - series: up{job="bramble", instance="pi-1"}
        values: '1x20'
      - series: up{job="bramble", instance="pi-2"}
        values: '1 0x19'
      # The cluster also reports the node as unreachable, which must not fire a second alert.
      - series: bramble_machines{job="bramble", instance="pi-1", state="away"}
        values: '0 1x19'
      - series: bramble_raft_leader{job="bramble", instance="pi-1"}
        values: '1x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleNodeDown", alertstate="firing", severity="critical", job="bramble",
              instance="pi-2"}
            value: 1

  - name: an unreachable node is not scraped, or responds only to Prometheus
    interval: 1m
    input_series:
      - series: up{job="bramble", instance="pi-1"}
        values: '1x20'
      - series: bramble_machines{job="bramble", instance="pi-1", state="away"}
        values: '0 1x19'
      - series: bramble_machines{job="bramble", instance="pi-1", state="drained"}
        values: '1x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="BrambleMachineAway", alertstate="firing", severity="warning", job="bramble"}
            value: 1

  - name: the cluster has no leader
    interval: 1m
    input_series:
      - series: bramble_raft_leader{job="bramble", instance="pi-1"}
        values: '1 1 stale'
      - series: bramble_raft_leader{job="bramble", instance="pi-2"}
        values: '0x10'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="BrambleNoLeader", alertstate="firing", severity="critical", job="bramble"}
            value: 1

  - name: bramble restarts repeatedly
    interval: 1m
    input_series:
      - series: process_start_time_seconds{job="bramble", instance="pi-1"}
        values: '0 60 120 180 240 300 300x10'
      - series: process_start_time_seconds{job="bramble", instance="pi-2"}
        values: '0 60 120 180 180x12'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleRestartsOften", alertstate="firing", severity="warning", job="bramble",
              instance="pi-1"}
            value: 1

  - name: a single undervoltage event fires an alert that later resolves
    interval: 1m
    input_series:
      - series: bramble_machine_undervoltage{job="bramble", instance="pi-1"}
        values: '0 0 1 0x60'
      - series: bramble_machine_undervoltage{job="bramble", instance="pi-2"}
        values: '0x63'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleLowVoltage", alertstate="firing", severity="warning", job="bramble",
              instance="pi-1"}
            value: 1
      - expr: ALERTS
        eval_time: 40m
        exp_samples: []

  - name: a node is overheating, throttled and low on memory
    interval: 1m
    input_series:
      # A temperature that fluctuates around 80 °C must not make the alert flap.
      - series: bramble_machine_temperature_celsius{job="bramble", instance="pi-1"}
        values: '84x30 78x15 84x15'
      - series: bramble_machine_temperature_celsius{job="bramble", instance="pi-2"}
        values: '79x60'
      - series: bramble_machine_throttled{job="bramble", instance="pi-1"}
        values: '1x60'
      - series: bramble_machine_throttled{job="bramble", instance="pi-2"}
        values: '1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0'
      - series: bramble_machine_memory_bytes{job="bramble", instance="pi-1"}
        values: '1000x60'
      - series: bramble_machine_memory_available_bytes{job="bramble", instance="pi-1"}
        values: '99x60'
      - series: bramble_machine_memory_bytes{job="bramble", instance="pi-2"}
        values: '1000x60'
      - series: bramble_machine_memory_available_bytes{job="bramble", instance="pi-2"}
        values: '101x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: &unhealthy
          - labels: >-
              ALERTS{alertname="BrambleTooHot", alertstate="firing", severity="warning", job="bramble",
              instance="pi-1"}
            value: 1
          - labels: >-
              ALERTS{alertname="BrambleSlowedDown", alertstate="firing", severity="warning", job="bramble",
              instance="pi-1"}
            value: 1
          - labels: >-
              ALERTS{alertname="BrambleMemoryLow", alertstate="firing", severity="warning", job="bramble",
              instance="pi-1"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 47m
        exp_samples: *unhealthy

  - name: a disk is nearly full, by percentage or by free bytes
    interval: 1m
    input_series:
      - series: bramble_machine_disk_bytes{job="bramble", instance="large"}
        values: '1000000000000x20'
      - series: bramble_machine_disk_free_bytes{job="bramble", instance="large"}
        values: '49000000000x20'
      - series: bramble_machine_disk_bytes{job="bramble", instance="small"}
        values: '4000000000x20'
      - series: bramble_machine_disk_free_bytes{job="bramble", instance="small"}
        values: '500000000x20'
      - series: bramble_machine_disk_bytes{job="bramble", instance="well"}
        values: '32000000000x20'
      - series: bramble_machine_disk_free_bytes{job="bramble", instance="well"}
        values: '1700000000x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleDiskNearlyFull", alertstate="firing", severity="critical", job="bramble",
              instance="large"}
            value: 1
          - labels: >-
              ALERTS{alertname="BrambleDiskNearlyFull", alertstate="firing", severity="critical", job="bramble",
              instance="small"}
            value: 1

  - name: steady disk growth fires an alert, but loading a large image does not
    interval: 5m
    input_series:
      - series: bramble_machine_disk_free_bytes{job="bramble", instance="fills"}
        values: '20000000000-50000000x288'
      - series: bramble_machine_disk_free_bytes{job="bramble", instance="loads"}
        values: '20000000000x60 20000000000-1000000000x12 8000000000x216'
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 1d
        exp_samples:
          - labels: '{alertname="BrambleDiskFillsUp", instance="fills"}'
            value: 1

  - name: heavy daily writes fire an alert, but a single day of heavy writes does not
    interval: 5m
    input_series:
      - series: bramble_machine_disk_bytes{job="bramble", instance="busy"}
        values: '32000000000x576'
      - series: bramble_machine_disk_written_bytes_total{job="bramble", instance="busy"}
        values: '0+150000000x576'
      - series: bramble_machine_disk_bytes{job="bramble", instance="once"}
        values: '32000000000x576'
      - series: bramble_machine_disk_written_bytes_total{job="bramble", instance="once"}
        values: '0+150000000x288 43200000000x288'
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[2d]))
        eval_time: 2d
        exp_samples:
          - labels: '{alertname="BrambleDiskWearsOut", instance="busy"}'
            value: 1

  - name: one app is down, one is missing an instance, and one is suspended
    interval: 1m
    input_series:
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-1", app="/none"}
        values: '2x30'
      - series: bramble_app_instances_running{job="bramble", instance="pi-1", app="/none"}
        values: '0x30'
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-1", app="/some"}
        values: '3x30'
      - series: bramble_app_instances_running{job="bramble", instance="pi-1", app="/some"}
        values: '2x30'
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-1", app="/suspended"}
        values: '0x30'
      - series: bramble_app_instances_running{job="bramble", instance="pi-1", app="/suspended"}
        values: '0x30'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleAppDown", alertstate="firing", severity="critical", job="bramble", app="/none"}
            value: 1
          - labels: >-
              ALERTS{alertname="BrambleAppIncomplete", alertstate="firing", severity="warning", job="bramble",
              app="/some"}
            value: 1

  - name: an app alert keeps firing during a leader change
    interval: 1m
    input_series:
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-1", app="/none"}
        values: '1x20 stale'
      - series: bramble_app_instances_running{job="bramble", instance="pi-1", app="/none"}
        values: '0x20 stale'
      - series: bramble_app_instances_wanted{job="bramble", instance="pi-2", app="/none"}
        values: '_x23 1x30'
      - series: bramble_app_instances_running{job="bramble", instance="pi-2", app="/none"}
        values: '_x23 0x30'
    promql_expr_test:
      # From minute 10 to minute 50.
      - expr: count_over_time(ALERTS{alertname="BrambleAppDown", alertstate="firing"}[1h])
        eval_time: 50m
        exp_samples:
          - labels: '{alertname="BrambleAppDown", alertstate="firing", severity="critical", job="bramble", app="/none"}'
            value: 41

  - name: a job alert fires until a run succeeds
    interval: 1m
    input_series:
      - series: bramble_problems{job="bramble", instance="pi-1", kind="job-failed"}
        values: '0x5 1x10 0x20'
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="BrambleJobFailed", alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="BrambleJobFailed", alertstate="firing", severity="warning", job="bramble"}'
            value: 11

  - name: one app fails repeatedly, one waits for capacity, and one awaits promotion
    interval: 1m
    input_series:
      - series: bramble_problems{job="bramble", instance="pi-1", kind="app-fails"}
        values: '0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0x60'
      - series: bramble_problems{job="bramble", instance="pi-1", kind="app-waits"}
        values: '1x15 0x80'
      - series: bramble_problems{job="bramble", instance="pi-1", kind="waits-for-you"}
        values: '1x90'
      - series: bramble_problem{job="bramble", instance="pi-1", kind="app-fails", subject="/crash"}
        values: '_ 1 _ _ _ 1 _ _ _ 1 _ _ _ 1 _ _ _ 1 _ _ _ 1 _ _ _ 1 _ _ _ 1 _x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: ALERTS{alertname="BrambleAppWaits", alertstate="firing", severity="warning", job="bramble"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 28m
        exp_samples:
          - labels: ALERTS{alertname="BrambleAppFails", alertstate="firing", severity="warning", job="bramble"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - labels: ALERTS{alertname="BrambleVersionWaits", alertstate="firing", severity="info", job="bramble"}
            value: 1
    alert_rule_test:
      # The description includes the app ID.
      - eval_time: 28m
        alertname: BrambleAppFails
        exp_alerts:
          - exp_labels:
              severity: warning
              job: bramble
            exp_annotations:
              summary: An app is failing repeatedly
              description: >-
                Affected: /crash.
                `bramble ps --all` lists failed tasks. `bramble why APP` shows the cause, and
                `bramble logs APP --stderr` shows the app's output. `bramble app rollback APP` rolls back to the last
                working version.

  - name: request errors are summed across nodes, and a few errors of a low-traffic app are ignored
    interval: 1m
    input_series:
      - series: bramble_http_requests_total{job="bramble", instance="pi-1", app="/web"}
        values: '0+100x30'
      - series: bramble_http_errors_total{job="bramble", instance="pi-1", app="/web"}
        values: '0+1x30'
      - series: bramble_http_requests_total{job="bramble", instance="pi-2", app="/web"}
        values: '0+100x30'
      - series: bramble_http_errors_total{job="bramble", instance="pi-2", app="/web"}
        values: '0+11x30'
      - series: bramble_http_requests_total{job="bramble", instance="pi-1", app="/quiet"}
        values: '0 1 2 3 4 5 6 7 8 9 9x20'
      - series: bramble_http_errors_total{job="bramble", instance="pi-1", app="/quiet"}
        values: '0 1 2 3 4 5 6 7 8 9 9x20'
      - series: bramble_http_requests_total{job="bramble", instance="pi-1", app="/well"}
        values: '0+1000x30'
      - series: bramble_http_errors_total{job="bramble", instance="pi-1", app="/well"}
        values: '0+40x30'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleRequestsFail", alertstate="firing", severity="warning", job="bramble",
              app="/web"}
            value: 1

  - name: responses are slow
    interval: 1m
    input_series:
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/slow", le="2.048"}
        values: '0+90x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/slow", le="4.096"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/slow", le="+Inf"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_count{job="bramble", instance="pi-1", app="/slow"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/well", le="1.024"}
        values: '0+96x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/well", le="4.096"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/well", le="+Inf"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_count{job="bramble", instance="pi-1", app="/well"}
        values: '0+100x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/quiet", le="2.048"}
        values: '0x40'
      - series: bramble_http_request_duration_seconds_bucket{job="bramble", instance="pi-1", app="/quiet", le="+Inf"}
        values: '0+5x40'
      - series: bramble_http_request_duration_seconds_count{job="bramble", instance="pi-1", app="/quiet"}
        values: '0+5x40'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: >-
              ALERTS{alertname="BrambleAnswersSlow", alertstate="firing", severity="warning", job="bramble",
              app="/slow"}
            value: 1
