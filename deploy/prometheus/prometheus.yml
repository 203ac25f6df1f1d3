# Scrapes the metrics of docs/server/operations.md#metrics. cerrojo.bearer has the bearer token of a client with the right `look`.
# In Kubernetes, discover the pods, and set `server_name` in `tls_config` to the name in the certificate.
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
