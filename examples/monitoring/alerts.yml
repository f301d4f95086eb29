# Alerting rules for a bramble cluster. Requires Prometheus 2.42 or newer.
#
# The scrape job is named `bramble`, as in prometheus.yml. For two clusters, use two jobs and match both
# with job=~"...". Only the leader reports app and node counts, so those alerts aggregate over all nodes and
# keep firing during a leader change.
groups:
  - name: bramble-cluster
    rules:
      - alert: BrambleNodeDown
        expr: up{job="bramble"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: >-
            Prometheus has been unable to scrape {{ $labels.instance }} for 5 minutes. Check its power and network. If
            the host is up, run `journalctl -u bramble` on it. If the Prometheus target shows status 401 or 403, create
            a new token with `bramble user token prometheus scrape`. If the node is permanently gone, remove it from
            the cluster (`bramble node rm NAME`) and from prometheus.yml.

      # An election takes seconds.
      - alert: BrambleNoLeader
        expr: max by (job) (bramble_raft_leader{job="bramble"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no leader
          description: >-
            Apps keep running, but changes are rejected and failed tasks are not rescheduled to other nodes. A
            majority of the masters must be running and connected; `bramble node masters` lists them. Start the missing
            masters. Use `bramble recover` only if they are permanently lost.

      # Excludes nodes for which BrambleNodeDown already fires.
      - alert: BrambleMachineAway
        expr: >-
          max by (job) (bramble_machines{job="bramble", state="away"})
          > sum by (job) (up{job="bramble"} == bool 0)
        for: 5m
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node is unreachable
          description: >-
            The masters cannot reach {{ $value }} of the nodes. Their tasks are rescheduled if there is capacity.
            `bramble status` lists the nodes. Check their power and network; UDP port 7443 must be open between nodes.
            Remove a node that will not return with `bramble node rm NAME`.

      # An update causes one or two restarts.
      - alert: BrambleRestartsOften
        expr: changes(process_start_time_seconds{job="bramble"}[30m]) > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: bramble is restarting repeatedly on {{ $labels.instance }}
          description: >-
            bramble started {{ $value }} times in 30 minutes. `journalctl -u bramble` on {{ $labels.instance }} shows
            why it exited, and `journalctl -k` shows whether the host ran out of memory.

  - name: bramble-machines
    rules:
      # Undervoltage occurs briefly under load, and a single event can corrupt files.
      - alert: BrambleLowVoltage
        expr: max_over_time(bramble_machine_undervoltage{job="bramble"}[30m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The power supply of {{ $labels.instance }} is too weak
          description: >-
            {{ $labels.instance }} detected undervoltage in the last 30 minutes, which can corrupt files. Use a
            stronger power supply and a short, thick cable, and power USB disks separately. `bramble doctor` shows
            whether the problem persists.

      - alert: BrambleTooHot
        expr: avg_over_time(bramble_machine_temperature_celsius{job="bramble"}[15m]) > 80
        for: 5m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is too hot"
          description: >-
            {{ $labels.instance }} has been at {{ $value | printf "%.0f" }} °C for 15 minutes. Improve its cooling or
            move some of its apps; `bramble node drain` moves all of them. `bramble doctor` lists all overheating nodes.

      - alert: BrambleSlowedDown
        expr: avg_over_time(bramble_machine_throttled{job="bramble"}[15m]) > 0.5
        for: 5m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is throttled"
          description: >-
            {{ $labels.instance }} is throttling its CPU because of heat or undervoltage. Improve its cooling or use a
            stronger power supply; `bramble doctor` shows the cause.

      - alert: BrambleMemoryLow
        expr: >-
          bramble_machine_memory_available_bytes{job="bramble"} / bramble_machine_memory_bytes{job="bramble"} < 0.1
        for: 15m
        keep_firing_for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is low on memory"
          description: >-
            {{ $labels.instance }} has {{ $value | humanizePercentage }} of its memory available, and the kernel may
            kill processes. `bramble ps` lists its tasks, and the dashboard shows memory use by app. Lower the `mem`
            of an app that needs less, or add a node.

      # These thresholds match `bramble doctor`.
      - alert: BrambleDiskNearlyFull
        expr: >-
          bramble_machine_disk_free_bytes{job="bramble"} < 0.05 * bramble_machine_disk_bytes{job="bramble"}
          or bramble_machine_disk_free_bytes{job="bramble"} < 512 * 1024 * 1024
        for: 10m
        keep_firing_for: 15m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full
          description: >-
            {{ $labels.instance }} has {{ $value | humanize1024 }}B free. `bramble image prune` removes unused images,
            and `bramble volume ls` lists the data of removed apps. To find other data, run
            `du -xh -d1 /var/lib/bramble | sort -h` on the node.

  # These rules query days of data, so they are evaluated less often.
  - name: bramble-disks
    interval: 5m
    rules:
      # Loading an image is a step, not a trend: after 3 hours, the 2-hour window is flat again.
      - alert: BrambleDiskFillsUp
        expr: >-
          predict_linear(bramble_machine_disk_free_bytes{job="bramble"}[1d], 2 * 86400) < 0
          and predict_linear(bramble_machine_disk_free_bytes{job="bramble"}[2h], 2 * 86400) < 0
        for: 3h
        keep_firing_for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within two days
          description: >-
            Disk usage on {{ $labels.instance }} is growing steadily. To find the cause, run
            `du -xh -d1 /var/lib/bramble | sort -h` on the node. `bramble volume ls` shows the size of each volume.

      # A cheap SSD is rated for about 0.3 drive writes per day for five years. An SD card endures less.
      - alert: BrambleDiskWearsOut
        expr: >-
          increase(bramble_machine_disk_written_bytes_total{job="bramble"}[7d]) / 7
          / bramble_machine_disk_bytes{job="bramble"} > 0.3
        for: 1h
        keep_firing_for: 1d
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is wearing out
          description: >-
            Over the last 7 days, daily writes on {{ $labels.instance }} averaged {{ $value | humanizePercentage }} of
            the disk's size. No SD card endures that for long. The dashboard shows bramble's share, and `iotop -ao` on
            the node shows other writers. Reduce their writes or move them to a node with a better disk.
            `bramble doctor` lists cards that report wear.

  - name: bramble-apps
    rules:
      - alert: BrambleAppDown
        expr: >-
          max by (job, app) (bramble_app_instances_wanted{job="bramble"}) > 0
          unless max by (job, app) (bramble_app_instances_running{job="bramble"}) > 0
        for: 10m
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }} is not running"
          description: >-
            {{ $labels.app }} has had no running instances for 10 minutes. `bramble why {{ $labels.app }}` shows the
            cause and suggests a fix.

      - alert: BrambleAppIncomplete
        expr: >-
          max by (job, app) (bramble_app_instances_wanted{job="bramble"})
          - max by (job, app) (bramble_app_instances_running{job="bramble"}) > 0
          and max by (job, app) (bramble_app_instances_running{job="bramble"}) > 0
        for: 15m
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }} has fewer instances than desired"
          description: >-
            {{ $labels.app }} has been missing {{ $value }} of its instances for 15 minutes.
            `bramble why {{ $labels.app }}` shows the cause and suggests a fix.

      - alert: BrambleAppFails
        expr: max by (job) (max_over_time(bramble_problems{job="bramble", kind="app-fails"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: An app is failing repeatedly
          description: >-
            {{ with query "max by (subject) (max_over_time(bramble_problem{kind='app-fails'}[5m]))" -}}
            Affected:{{ range . }} {{ .Labels.subject }}{{ end }}.
            {{ end -}}
            `bramble ps --all` lists failed tasks. `bramble why APP` shows the cause, and `bramble logs APP --stderr`
            shows the app's output. `bramble app rollback APP` rolls back to the last working version.

      - alert: BrambleAppWaits
        expr: max by (job) (bramble_problems{job="bramble", kind="app-waits"}) > 0
        for: 10m
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: An app is waiting for a node with capacity
          description: >-
            {{ with query "max by (subject) (bramble_problem{kind='app-waits'})" -}}
            Affected:{{ range . }} {{ .Labels.subject }}{{ end }}.
            {{ end -}}
            `bramble why APP` shows what each node lacks and which change would make the app fit.

      - alert: BrambleVersionWaits
        expr: max by (job) (bramble_problems{job="bramble", kind="waits-for-you"}) > 0
        for: 1h
        keep_firing_for: 5m
        labels:
          severity: info
        annotations:
          summary: A new version of an app is awaiting promotion
          description: >-
            `bramble status` shows the app. `bramble deployment promote APP` promotes the new version, and `bramble deployment withdraw APP`
            keeps the old one.

      - alert: BrambleJobFailed
        expr: max by (job) (bramble_problems{job="bramble", kind="job-failed"}) > 0
        labels:
          severity: warning
        annotations:
          summary: The last run of a job failed
          description: >-
            {{ with query "max by (subject) (bramble_problem{kind='job-failed'})" -}}
            Affected:{{ range . }} {{ .Labels.subject }}{{ end }}.
            {{ end -}}
            `bramble job history JOB` lists the runs, and `bramble job logs JOB` shows the output of the last one.

      - alert: BrambleVolumeDegraded
        expr: max by (job) (bramble_problems{job="bramble", kind="volume-degraded"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A replicated volume has a stale or missing copy
          description: >-
            `bramble volume ls` shows the volume, and `bramble volume inspect NAME` shows the state of each copy.

  - name: bramble-http
    rules:
      - alert: BrambleRequestsFail
        expr: >-
          sum by (job, app) (rate(bramble_http_errors_total{job="bramble"}[10m]))
          / sum by (job, app) (rate(bramble_http_requests_total{job="bramble"}[10m])) > 0.05
          and sum by (job, app) (increase(bramble_http_errors_total{job="bramble"}[10m])) > 10
        for: 5m
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: Requests to {{ $labels.app }} are failing
          description: >-
            {{ $value | humanizePercentage }} of the requests to {{ $labels.app }} got a status of 500 or more.
            `bramble why {{ $labels.app }}` shows whether it is running, and `bramble logs {{ $labels.app }} --stderr`
            shows its output. `bramble traffic --log` lists a node's recent requests.

      # Apps that use long polling look slow by this measure. Exclude them with app!="...".
      - alert: BrambleAnswersSlow
        expr: >-
          histogram_quantile(0.95,
          sum by (job, app, le) (rate(bramble_http_request_duration_seconds_bucket{job="bramble"}[15m]))) > 2
          and sum by (job, app) (increase(bramble_http_request_duration_seconds_count{job="bramble"}[15m])) > 100
        for: 10m
        keep_firing_for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }} is responding slowly"
          description: >-
            The 95th percentile latency of {{ $labels.app }} is {{ $value | humanizeDuration }}. Check in the dashboard
            whether the app is at its CPU or memory limit. If so, raise `cpus` or `mem`, or add instances with
            `bramble scale`.
