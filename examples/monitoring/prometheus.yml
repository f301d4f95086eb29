# Prometheus configuration for a bramble cluster. Run as root on a master:
#
#   bramble user create prometheus --no-password
#   bramble user token prometheus scrape --permanent > bramble.token
#   bramble ca > bramble-ca.pem
#
# Put both files and alerts.yml next to this file, and make the token readable only by Prometheus. Then run:
#
#   promtool check config prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

# To send alerts to Alertmanager:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [localhost:9093]

scrape_configs:
  # The alerting rules match this job name.
  - job_name: bramble
    metrics_path: /metrics/prometheus
    scheme: https
    authorization:
      credentials_file: bramble.token
    tls_config:
      ca_file: bramble-ca.pem
    static_configs:
      # All nodes. Certificates are valid for a node's name, NAME.local, and its addresses.
      - targets:
          - pi-1:8080
          - pi-2:8080
          - pi-3:8080
    relabel_configs:
      # Strip the port, so that alerts and the dashboard show "pi-1".
      - source_labels: [__address__]
        regex: (.+):\d+
        target_label: instance
