# Written by `raft-kv setup`, for the folder /etc/prometheus/app-metrics.
scrape_configs:
  - job_name: raft-kv-168be9de
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/app-metrics/ca.crt
      cert_file: /etc/prometheus/app-metrics/client.crt
      key_file: /etc/prometheus/app-metrics/client.key
    static_configs:
      - targets: ["127.0.0.1:23790"]
  - job_name: raft-kv-f65a5f0a
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/app-metrics/ca.crt
      cert_file: /etc/prometheus/app-metrics/client.crt
      key_file: /etc/prometheus/app-metrics/client.key
    static_configs:
      - targets: ["127.0.0.1:23792"]
