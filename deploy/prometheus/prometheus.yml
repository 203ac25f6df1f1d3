# See docs/server/deployment.md.
rule_files:
  - alerts.yml

scrape_configs:
  # The alerts select this job name.
  - job_name: cerrojo
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: cerrojo-ca.crt
    authorization:
      credentials_file: cerrojo.bearer
    # Name each server, not the load balancer: each has its own counters.
    static_configs:
      - targets: ["locks-1.example:7420", "locks-2.example:7420"]
