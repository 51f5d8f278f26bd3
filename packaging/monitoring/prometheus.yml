# For a Prometheus on a manager.  Start every node's daemon with `--metrics-addr :9324`.
global:
  scrape_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: swarmd
    dockerswarm_sd_configs:
      # This socket is root on every node.  A service with `--api discover` has a read-only one, on any
      # node: unix:///run/swarmd/docker.sock
      - host: unix:///run/swarmd.sock
        role: nodes
        port: 9324
    relabel_configs:
      - source_labels: [__meta_dockerswarm_node_hostname]
        target_label: instance
