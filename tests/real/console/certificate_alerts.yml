# For `promtool test rules`. Each value is five minutes.
rule_files: [../../../packaging/monitoring/alerts.yml]
evaluation_interval: 5m
tests:
  - name: a route's certificate alerts if it is old and ends within a week, or ends within an hour
    interval: 5m
    input_series:
      - {series: 'swarmd_route_certificate_expiry_timestamp_seconds{instance="a", host="old"}', values: 864000x700}
      - {series: 'swarmd_route_certificate_expiry_timestamp_seconds{instance="b", host="old"}', values: _x701 864000x800}
      - {series: 'swarmd_route_certificate_expiry_timestamp_seconds{host="fine"}', values: 7776000x1500}
      - {series: 'swarmd_route_certificate_expiry_timestamp_seconds{host="brief"}', values: 86400+300x1500}
      - {series: 'swarmd_route_certificate_expiry_timestamp_seconds{host="stuck"}', values: 86400x300}
    alert_rule_test:
      - alertname: SwarmdRouteCertificateExpires
        eval_time: 23h30m
        exp_alerts:
          - exp_labels: {severity: warning, host: stuck}
            exp_annotations:
              summary: The certificate of stuck expires soon
              description: &why "`swarmd route ls` says why it was not renewed. Replace one of your own."
      - alertname: SwarmdRouteCertificateExpires
        eval_time: 5d1h
        exp_alerts:
          - exp_labels: {severity: warning, host: old}
            exp_annotations: {summary: The certificate of old expires soon, description: *why}
